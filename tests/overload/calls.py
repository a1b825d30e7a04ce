"""A large request for each HTTP route and gRPC method.

Routes come from a process's OpenAPI document, and methods from the .proto files. Parameters and fields get their values by their names, so
a new route or method needs an entry here only if it asks for something new.
"""

import json
import re
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped, unused-ignore]
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory  # type: ignore[import-untyped, unused-ignore]
from harness import client, wire

from .accidents import JSON, TEXT, now_ms
from .processes import GLOBAL_PORT, HOOK_PORT, Cluster

TREE = Path(__file__).resolve().parents[2]
PROTO_FOLDERS = [TREE / "proto/proto", TREE / "crates/ingest/otlp/proto"]
SELECTOR = '{id=~".+"}'
# Data nodes evaluate one side, and send the series of the other.
QUERY = f"count by (id) ({SELECTOR}) or {SELECTOR}"
# This route refuses a selector that could drop all series.
PARAMETERS_BY_ROUTE = {"/api/v1/status/usage/check": {"match[]": '{job="state"}'}}
RANGE_SECONDS = 900
WRITTEN_IDS = [f"{number:0200}" for number in range(10_000)]
# These streams send the present state, and then stay open.
ENDLESS_METHODS = ("Watch", "Follow")
ENDLESS_SECONDS = 3
CHANNEL_OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
# With these rights, a route does the same for GET and POST.
READING_ACCESS = ("read", "read all", "inspect")

Body = tuple[bytes | None, dict[str, str]]


@dataclass
class Call:
    name: str
    process: str
    # Returns why the request was refused, or an empty text.
    send: Callable[[], str]
    # It may delete or block what other calls read.
    is_destructive: bool = False


def build_bodies() -> list[Body]:
    """Returns a large body of each kind that some route takes."""
    point = {"timeUnixNano": str(time.time_ns()), "asDouble": 1}
    points = [point | {"attributes": [{"key": "key", "value": {"stringValue": one}}]} for one in WRITTEN_IDS]
    export = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "exported", "gauge": {"dataPoints": points}}]}]}]}
    alerts = [{"labels": {"alertname": "Posted", "key": one}} for one in WRITTEN_IDS[:5000]]
    times = {"startsAt": "2000-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z"}
    silence = {"matchers": [{"name": "id", "value": "1.*", "isRegex": True}], "createdBy": "a", "comment": "b", **times}
    rules = [{"record": "uploaded", "expr": f'none{{key="{one}"}}'} for one in WRITTEN_IDS[:100]]
    group = {"name": "id", "interval": "1d", "rules": rules}
    # A remote read has its queries where a remote write has its series.
    read = b"\x10" + wire.varint(now_ms()) + wire.field(3, b"\x08\x02" + wire.field(2, b"id") + wire.field(3, b".+"))
    return [
        (wire.one_sample_each([{"__name__": "written", "key": one} for one in WRITTEN_IDS], time.time()), client.REMOTE_WRITE),
        (wire.write_request([read]), client.REMOTE_WRITE),
        ("".join(f'rows{{key="{one}"}} 1\n' for one in WRITTEN_IDS[:400]).encode(), TEXT),
        *((json.dumps(content).encode(), JSON) for content in (export, alerts, silence, group)),
    ]


def send_http(method: str, url: str, body: Body) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, *body, method=method), timeout=client.TIMEOUT_SECONDS) as response:
            response.read()
    except urllib.error.HTTPError as error:
        # Several routes delete the same thing.
        return "" if (method, error.code) == ("DELETE", 404) else f"{error.code} {error.read(300)!r}"
    except urllib.error.URLError as error:
        # A server may refuse a body before it has all of it.
        return str(error)
    return ""


def choose_parameters(cluster: Cluster) -> dict[str, object]:
    """Returns values that select as much as they can."""
    now = time.time()
    labels = json.dumps({"__address__": f"{cluster.host}:{HOOK_PORT}"})
    return {
        "query": QUERY,
        "match[]": SELECTOR,
        "start": now - RANGE_SECONDS,
        "end": now,
        "step": 60,
        "time": now,
        "label": "id",
        "scrapePool": "discovered",
        "labels": labels,
        "pattern": "blocked",
    }


def list_http_calls(cluster: Cluster, process: str, bodies: list[Body]) -> Iterator[Call]:
    """Returns a call for each route and method, and for each body if the route may read one."""
    document = json.loads(client.get(f"{cluster.url(process)}/api/v1/openapi.yaml"))
    silence = json.loads(client.get(f"{cluster.url('alertmanager')}/api/v2/silences"))[0]["id"]
    segments = {"{id}": silence, "{*group}": "job/walk", "{*page}": "limits.md", "{file}": "NornRulesFailing.md"}
    usual = choose_parameters(cluster)
    for route in document["x-routes"]:
        parameters = urllib.parse.urlencode(usual | PARAMETERS_BY_ROUTE.get(route["path"], {}))
        path = re.sub(r"\{.*?\}", lambda found: segments.get(found[0], "id"), route["path"])
        url = f"{cluster.url(process)}{path}?{parameters}"
        only_reads = "GET" in route["methods"] and route["access"] in READING_ACCESS
        is_admin = route["access"] == "admin"
        for method in ["GET"] if only_reads else route["methods"]:
            is_destructive = method == "DELETE" or (is_admin and "GET" not in route["methods"])
            for body in bodies if method in ("POST", "PUT") and not is_admin else [(None, {})]:
                yield Call(f"{method} {route['path']}", process, partial(send_http, method, url, body), is_destructive)


def read_methods(directory: Path) -> Iterator[Any]:
    """Returns the descriptors of all gRPC methods."""
    output = directory / "descriptors"
    folders = [f"--proto_path={folder}" for folder in PROTO_FOLDERS]
    files = sorted(str(file) for folder in PROTO_FOLDERS for file in folder.rglob("*.proto"))
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"--descriptor_set_out={output}", *folders, *files], check=True)
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file:
        for service in pool.AddSerializedFile(file.SerializeToString()).services_by_name.values():
            yield from service.methods


def choose_fields(cluster: Cluster) -> dict[str, object]:
    """Returns the values of fields, by their names or by MESSAGE.NAME. The fields of a `nested` message are filled likewise."""
    end_ms = now_ms()
    start_ms = end_ms - RANGE_SECONDS * 1000
    nested = ["scope", "Scope.shard", "select", "selects", "selectors", "matchers", "LabelsRequest.labels", "exemplars"]
    regex = 2
    rules = client.ask(cluster.url("querier"), "rules", exclude_alerts="true", type="alert")["groups"][0]
    return {
        **dict.fromkeys(nested, "nested"),
        **dict.fromkeys(["start", "start_ms", "min_time", "outage_start_ms"], start_ms),
        **dict.fromkeys(["end", "end_ms", "max_time", "time_ms"], end_ms),
        **dict.fromkeys(["time_seconds", "end_time_seconds"], end_ms // 1000),
        "start_time_seconds": start_ms // 1000,
        "interval_seconds": 60,
        "step_ms": 60_000,
        "query": QUERY,
        "name": "id",
        "label": "id",
        "op": regex,
        "LabelMatcher.type": regex,
        "value": ".+",
        "shard": 1,
        "consistency": "REPLICA",
        "entries_max": 10_000,
        "values_max": 10_000,
        "times_max": 2,
        "scrape_pool": "discovered",
        "metrics": "storm",
        "ReadRequest.group": f"ruler/{rules['file']}/{rules['name']}",
    }


def fill_message(descriptor: Any, values: dict[str, object]) -> Any:
    fields = {}
    for field in descriptor.fields:
        value = values.get(f"{descriptor.name}.{field.name}", values.get(field.name))
        if value is not None and (value == "nested") == bool(field.message_type):
            value = fill_message(field.message_type, values) if field.message_type else value
            fields[field.name] = [value] if field.is_repeated else value
    return message_factory.GetMessageClass(descriptor)(**fields)


def send_grpc(address: str, path: str, request: bytes) -> str:
    is_endless = path.endswith(ENDLESS_METHODS)
    with grpc.insecure_channel(address, CHANNEL_OPTIONS) as channel:
        try:
            # On the wire, a single message is a stream of one.
            list(channel.unary_stream(path)(request, timeout=ENDLESS_SECONDS if is_endless else client.TIMEOUT_SECONDS))
        except grpc.RpcError as error:
            if not (is_endless and error.code() == grpc.StatusCode.DEADLINE_EXCEEDED):
                return f"{error.code().name} {error.details()}"
    return ""


def list_grpc_calls(cluster: Cluster) -> Iterator[Call]:
    """Returns a call of each method at each listener."""
    global_address = f"{cluster.host}:{GLOBAL_PORT}"
    listeners = [*((name, cluster.address(name, 0)) for name in cluster.running), ("querier", global_address)]
    methods = {f"/{method.containing_service.full_name}/{method.name}": method for method in read_methods(cluster.directory)}
    watch = "/norn.clusters.v1.Clusters/Watch"
    with grpc.insecure_channel(global_address, CHANNEL_OPTIONS) as channel:
        announcement = message_factory.GetMessageClass(methods[watch].output_type).FromString(
            next(channel.unary_stream(watch)(b""))
        )
    values = choose_fields(cluster) | {"clusters": announcement.clusters[0].uuid}
    for path, method in methods.items():
        request = fill_message(method.input_type, values).SerializeToString()
        for process, address in listeners:
            yield Call(path, process, partial(send_grpc, address, path, request))
