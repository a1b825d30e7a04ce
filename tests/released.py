#!/usr/bin/env python3
"""Holds a binary against earlier releases, and lists what a new release promises.

usage: tests/released.py opens NORN RELEASE...   opens what each release stored, and compares the answers; then runs `lists`
       tests/released.py lists NORN              asks for long lists, which a process with 512 MiB must serve
       tests/released.py flags NORN              lists commands and flags, to be added to tests/surface
       tests/released.py routes URL              lists the routes and parameters of a running server, likewise

A RELEASE is a folder with the data directories standalone.tar.zst and cluster.tar.zst. Beside them, standalone.json and
cluster.json list the parameters of queries, each with the `data` that the release answered.

A stored cluster has fixed ports, so `opens` and `lists` run in namespaces of their own. They need ip, tar and zstd.
All commands need PYTHONPATH=bench.
"""

import json
import re
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness.processes import Lab
from harness.servers import HUNG_SECONDS, Servers, isolate

ADDRESS = "127.0.0.1:9090"
# The stored clusters were bootstrapped with this port.
BASE_PORT = 20020
FLAGS = [
    "--config.file=still.yml",
    "--storage.tsdb.retention.time=100y",
    "--downsampling.5m-after=6h",
    "--downsampling.1h-after=1d",
    f"--web.listen-address={ADDRESS}",
]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class NoAnswer(Exception):
    """The server has ended, hangs, or refuses a request."""


def start_server(norn: Path, command: str, servers: Servers) -> subprocess.Popen[bytes]:
    servers.file("still.yml", "global: {external_labels: {cluster: fixture}}\n")
    flags = [*FLAGS, f"--data.dir={command}"]
    if command == "cluster":
        flags.append(f"--cluster.base-port={BASE_PORT}")
    if (servers.home / "alertmanager.yml").exists():
        flags.append("--alertmanager.config-file=alertmanager.yml")
    return servers.spawn("norn", [norn, command, *flags])


def fetch_body(server: subprocess.Popen[bytes], path: str) -> bytes:
    """Waits for an answer other than 503, since a querier may be ready before a gateway has joined."""
    deadline = time.monotonic() + HUNG_SECONDS
    while server.poll() is None:
        try:
            with HTTP.open(f"http://{ADDRESS}{path}", timeout=HUNG_SECONDS) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            if error.code != 503 or time.monotonic() > deadline:
                raise NoAnswer(f"{path}: {error.code} {error.read().decode()}") from error
        except OSError as error:
            if time.monotonic() > deadline:
                raise NoAnswer(f"{path}: {error}") from error
        time.sleep(0.25)
    raise NoAnswer(f"the server ended with status {server.returncode}")


def run_query(server: subprocess.Popen[bytes], parameters: dict[str, Any]) -> Any:
    if parameters["query"] == "silences":
        silences = json.loads(fetch_body(server, "/api/v2/silences"))
        rows = [{key: silence[key] for key in ("id", "comment", "endsAt")} for silence in silences]
        return {"resultType": "silences", "result": rows}
    route = "query_range" if "step" in parameters else "query"
    return json.loads(fetch_body(server, f"/api/v1/{route}?{urllib.parse.urlencode(parameters)}"))["data"]


def sort_result(data: dict[str, Any]) -> tuple[str, list[Any]]:
    return data["resultType"], sorted(data["result"], key=lambda row: json.dumps(row, sort_keys=True))


def find_differences(norn: Path, release: Path, command: str) -> list[str]:
    queries = json.loads((release / f"{command}.json").read_text())
    differences = []
    with Lab() as lab:
        servers = Servers(lab)
        subprocess.run(["tar", "--zstd", "--no-same-owner", "-xf", release / f"{command}.tar.zst", "-C", lab.home], check=True)
        server = start_server(norn, command, servers)
        try:
            fetch_body(server, "/-/ready")
            for parameters in queries:
                expected = sort_result(parameters.pop("data"))
                actual = sort_result(run_query(server, parameters))
                if actual != expected:
                    differences.append(f"{parameters}\n  then: {expected!s:.300}\n  now:  {actual!s:.300}")
        except NoAnswer as error:
            differences.append(f"{error}; its log ends with:\n{servers.log('norn')[-2000:]}")
        finally:
            servers.terminate()
    return differences


def check_readers_of_alerts(server: subprocess.Popen[bytes]) -> None:
    alerts = [{"labels": {"alertname": "Storm", "pod": str(pod)}, "annotations": {"text": "x" * 6000}} for pod in range(2000)]
    url = f"http://{ADDRESS}/api/v2/alerts"
    post = urllib.request.Request(url, json.dumps(alerts).encode(), {"Content-Type": "application/json"})
    HTTP.open(post, timeout=HUNG_SECONDS).close()
    wait_for_list(server, "/api/v2/alerts", b'"Storm"', len(alerts))
    with ExitStack() as stack:
        # The list is larger than a socket's buffers, so all these responses are under way at once.
        readers = [stack.enter_context(HTTP.open(url, timeout=HUNG_SECONDS)) for _ in range(40)]
        assert readers[-1].read().count(b'"Storm"') == len(alerts)


def wait_for_list(server: subprocess.Popen[bytes], path: str, entry: bytes, expected: int) -> None:
    deadline = time.monotonic() + HUNG_SECONDS
    while (count := fetch_body(server, path).count(entry)) != expected:
        assert time.monotonic() < deadline, f"{path} lists {count} of {expected}"
        time.sleep(1)


def check_long_lists(norn: Path) -> None:
    targets = [f"127.0.0.1:{port}" for port in range(1000, 16_000)]
    group = {"targets": targets, "labels": {"__meta_note": "x" * 1000}}
    job = {"job_name": "pods", "static_configs": [group], "relabel_configs": [{"action": "drop"}]}
    with Lab() as lab:
        servers = Servers(lab)
        subprocess.run(["mount", "--bind", servers.file("meminfo", f"MemTotal: {512 << 10} kB\n"), "/proc/meminfo"], check=True)
        servers.file("prometheus.yml", {"scrape_configs": [job]})
        servers.file("routes.yml", "{route: {receiver: none}, receivers: [{name: none}]}")
        flags = ["--config.file=prometheus.yml", "--alertmanager.config-file=routes.yml", f"--web.listen-address={ADDRESS}"]
        server = servers.spawn("norn", [norn, "standalone", "--log.level=error", *flags])
        lab.callback(lambda: print(servers.log("norn"), end=""))
        fetch_body(server, "/-/ready")
        wait_for_list(server, "/api/v1/targets?state=dropped&scrapePool=pods", b'"__meta_note"', len(targets))
        check_readers_of_alerts(server)
    print("long lists are served whole")


def open_releases(norn: Path, releases: list[Path]) -> None:
    has_failed = False
    for release in releases:
        for command in ("standalone", "cluster"):
            differences = find_differences(norn, release, command)
            print(f"{release.name} {command}:", "\n".join(differences) or "the answers are the same", flush=True)
            has_failed |= bool(differences)
    check_long_lists(norn)
    sys.exit(has_failed)


def list_flags(norn: str, command: list[str]) -> set[str]:
    """Returns `command --flag` and `command subcommand` for all that --help shows; `-` stands for the binary itself."""
    text = subprocess.check_output([norn, *command, "--help"], text=True)
    name = " ".join(command) or "-"
    rows = {f"{name} {flag}" for flag in re.findall(r"^\s+(?:-\w, )?(--[\w.-]+)", text, re.MULTILINE)}
    section = re.search(r"^Commands:\n((?:  .*\n|\s*\n)*)", text, re.MULTILINE)
    for subcommand in re.findall(r"^  (\w[\w-]*)  ", section[1] if section else "", re.MULTILINE):
        if subcommand != "help":
            rows |= {f"{name} {subcommand}", *list_flags(norn, [*command, subcommand])}
    return rows


def list_routes(url: str) -> set[str]:
    """Returns `METHOD /path` and `METHOD /path ?parameter`. The OpenAPI document is JSON, which is YAML too."""
    with HTTP.open(f"{url.rstrip('/')}/api/v1/openapi.yaml", timeout=HUNG_SECONDS) as response:
        document = json.load(response)
    rows = set()
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            if isinstance(operation, dict):
                route = f"{method.upper()} {path}"
                names = [parameter["name"] for parameter in operation.get("parameters", []) if parameter.get("in") == "query"]
                rows |= {route, *(f"{route} ?{name}" for name in names)}
    return rows


def main() -> None:
    match sys.argv[1:]:
        case ["opens", norn, _, *_] | ["lists", norn]:
            isolate()
            open_releases(Path(norn).resolve(strict=True), [Path(release) for release in sys.argv[3:]])
        case ["flags", norn]:
            print("\n".join(sorted(list_flags(norn, []))))
        case ["routes", url]:
            print("\n".join(sorted(list_routes(url))))
        case _:
            raise SystemExit(__doc__)


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.SubprocessError) as failure:
        raise SystemExit(f"released.py: {failure}") from failure
