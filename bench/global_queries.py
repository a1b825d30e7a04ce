#!/usr/bin/env python3
"""Measures what queries through a global querier cost, as the processor time of all processes.

    bench/global_queries.py [--norn PATH] [--series 10000] [--hours 6] [--refreshes 5] [--few 10] [--many 100] [--queries 200]

1. A dashboard of 30 panels over three clusters is loaded, and refreshed after new samples came. A refresh should cost about a tenth
   of the first load or less, and give the answers of a full evaluation.
2. The same queries run over few and over many small clusters. Many should cost no more per cluster than few.

Each cluster is a `norn standalone` on this machine. What the processes use while idle is subtracted. The exit code is 1 if answers
differ. Only processes started here are stopped.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import json
import pathlib
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import processes
from wire import field, varint

STEP_SECONDS = 30
# As many as a browser asks at a time.
CONNECTIONS = 6
# The time that one request of remote write covers.
SLICE_SECONDS = 600
# How many series one request of remote write has.
REQUEST_SERIES = 2000
# Series share this many sequences of values, which are encoded once.
PATTERNS = 16
SMALL_CLUSTER_SERIES = 100
# How many clusters start at a time.
STARTS_AT_ONCE = 10
WAIT_SECONDS_MAX = 120
IDLE_SECONDS = 2.0

METRICS = ["requests_total", "errors_total", "duration_bucket", "memory_bytes", "queue_depth"]
TEMPLATES = [
    "sum by ({by}) (rate(requests_total[5m]))",
    "sum by ({by}) (rate(errors_total[5m])) / sum by ({by}) (rate(requests_total[5m]))",
    "histogram_quantile(0.99, sum by ({by}, le) (rate(duration_bucket[5m])))",
    "avg by ({by}) (queue_depth)",
    "max by ({by}) (memory_bytes)",
    "sum by ({by}) (rate(requests_total[5m]) * on (cluster, pod) group_left () queue_depth)",
    "quantile by (cluster, {by}) (0.9, memory_bytes)",
    "topk(5, sum by ({by}) (increase(errors_total[10m])))",
    "sum by ({by}) (queue_depth) - sum by ({by}) (queue_depth offset 30m)",
    "count by ({by}) (memory_bytes > 0)",
]
PANELS = [template.format(by=by) for by in ("job", "namespace", "cluster") for template in TEMPLATES]
SCALING_QUERIES = [
    "sum by (job) (rate(requests_total[5m]))",
    "max by (cluster) (memory_bytes)",
    "topk(5, queue_depth)",
    "errors_total",
]

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclasses.dataclass
class Server:
    process: subprocess.Popen[bytes]
    url: str
    # Where other queriers ask.
    address: str


class Fleet:
    """The processes of one measurement."""

    def __init__(self, norn: str, work: pathlib.Path, first_port: int) -> None:
        self.norn, self.work, self.port = norn, work, first_port
        self.servers: list[Server] = []

    def next_port(self) -> int:
        while True:
            self.port += 1
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.bind(("127.0.0.1", self.port))
                return self.port

    def start(self, role: str, config: Callable[[str], dict[str, Any]]) -> Server:
        port, address = self.next_port(), f"127.0.0.1:{self.next_port()}"
        file = self.work / f"{port}.yml"
        file.write_text(json.dumps(config(address)))
        command = [self.norn, role, f"--config.file={file}", f"--web.listen-address=127.0.0.1:{port}"]
        command.append(f"--data.dir={self.work}/{port}" if role == "standalone" else f"--grpc.listen-address={address}")
        with (self.work / f"{port}.log").open("w") as log:
            self.servers.append(Server(subprocess.Popen(command, stdout=log, stderr=log), f"http://127.0.0.1:{port}", address))
        return self.servers[-1]

    def cluster(self, name: str) -> Server:
        labels = {"external_labels": {"cluster": name}}
        return self.start(
            "standalone", lambda at: {"global": labels, "scrape_configs": [], "norn": {"global": {"listen_address": at}}}
        )

    def clusters(self, count: int) -> list[Server]:
        started: list[Server] = []
        for first in range(0, count, STARTS_AT_ONCE):
            started += [self.cluster(f"c{number}") for number in range(first, min(count, first + STARTS_AT_ONCE))]
            for server in started[first:]:
                wait_ready(server)
        return started

    def querier(self, clusters: list[Server]) -> Server:
        entries = [{"name": f"c{number}", "addresses": [server.address]} for number, server in enumerate(clusters)]
        server = self.start("querier", lambda _: {"norn": {"global": {"clusters": entries}}})
        wait_ready(server)
        return server


@contextlib.contextmanager
def running(args: argparse.Namespace) -> Iterator[Fleet]:
    with tempfile.TemporaryDirectory(prefix="norn-bench-") as work:
        fleet = Fleet(args.norn, pathlib.Path(work), args.port)
        try:
            yield fleet
        finally:
            for server in fleet.servers:
                server.process.kill()
            for server in fleet.servers:
                server.process.wait()


def wait_ready(server: Server) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while server.process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError), OPENER.open(server.url + "/-/ready", timeout=5):
            return
        time.sleep(0.1)
    sys.exit(f"not ready: {server.process.args!r}")


def cpu_seconds(servers: list[Server]) -> float:
    return processes.cpu_seconds(*(server.process.pid for server in servers))


def idle_rate(servers: list[Server], seconds: float = IDLE_SECONDS) -> float:
    """Returns the cores that the processes use without queries."""
    before, began = cpu_seconds(servers), time.monotonic()
    time.sleep(seconds)
    return (cpu_seconds(servers) - before) / (time.monotonic() - began)


def settle(servers: list[Server]) -> None:
    """Waits until blocks are written and merged."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while idle_rate(servers) > 0.05 * len(servers) and time.monotonic() < deadline:
        pass


def cost(servers: list[Server], idle: float, work: Callable[[], Any]) -> tuple[Any, float]:
    """Returns the result of some work, and the processor seconds that it took."""
    before, began = cpu_seconds(servers), time.monotonic()
    result = work()
    return result, cpu_seconds(servers) - before - idle * (time.monotonic() - began)


def encoded_labels(count: int) -> list[bytes]:
    encoded = []
    for number in range(count):
        pod, metric = divmod(number, len(METRICS))
        labels = {
            "__name__": METRICS[metric],
            "job": f"job-{pod // 4 % 5}",
            "namespace": f"ns-{pod // 4 % 3}",
            "pod": f"pod-{pod}",
        }
        if METRICS[metric] == "duration_bucket":
            labels |= {"pod": f"pod-{pod // 4}", "le": ["0.1", "1", "10", "+Inf"][pod % 4]}
        pairs = sorted(labels.items())
        encoded.append(b"".join(field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in pairs))
    return encoded


def write(server: Server, labels: list[bytes], start: int, end: int) -> None:
    """Writes a sample every step, after `start` and up to `end`."""
    for first in range(start + STEP_SECONDS, end + 1, SLICE_SECONDS):
        times = range(first, min(first + SLICE_SECONDS, end + 1), STEP_SECONDS)
        patterns = [
            b"".join(
                field(2, b"\x09" + struct.pack("<d", at % 10**7 * (1 + pattern)) + b"\x10" + varint(at * 1000)) for at in times
            )
            for pattern in range(PATTERNS)
        ]
        for offset in range(0, len(labels), REQUEST_SERIES):
            part = enumerate(labels[offset : offset + REQUEST_SERIES], offset)
            body = b"".join(field(1, one + patterns[number // len(METRICS) % PATTERNS]) for number, one in part)
            # Snappy, as one literal.
            packed = varint(len(body)) + b"\xfc" + struct.pack("<I", len(body) - 1) + body
            headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
            OPENER.open(urllib.request.Request(server.url + "/api/v1/write", packed, headers), timeout=WAIT_SECONDS_MAX).close()


def ask(querier: Server, queries: list[str], start: int, end: int, more: dict[str, str]) -> list[bytes]:
    def one(query: str) -> bytes:
        parameters = urllib.parse.urlencode({"query": query, "start": start, "end": end, "step": STEP_SECONDS, **more})
        with OPENER.open(f"{querier.url}/api/v1/query_range?{parameters}", timeout=WAIT_SECONDS_MAX) as answer:
            body: bytes = answer.read()
        if b'"warnings"' in body or b'"result":[]' in body:
            sys.exit(f"{query}: {body[-300:]!r}")
        return body

    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        return list(pool.map(one, queries))


def dashboard(args: argparse.Namespace, fleet: Fleet) -> bool:
    """Prints what the first load and each refresh cost; returns whether all answers were equal."""
    clusters, labels = fleet.clusters(3), encoded_labels(args.series)
    span = int(args.hours * 3600) // STEP_SECONDS * STEP_SECONDS
    end = (int(time.time()) // STEP_SECONDS - args.refreshes) * STEP_SECONDS
    with concurrent.futures.ThreadPoolExecutor(len(clusters)) as pool:
        list(pool.map(lambda server: write(server, labels, end - span, end), clusters))
    querier = fleet.querier(clusters)
    settle(fleet.servers)

    def load(more: dict[str, str]) -> list[bytes]:
        # As the shipped data source asks.
        return ask(querier, PANELS, end - span, end, {"partial_response": "true", **more})

    # Blocks are in memory from here on, so that the first load is not dearer for reading them.
    load({"nocache": "1"})
    idle = idle_rate(fleet.servers)
    _, first = cost(fleet.servers, idle, lambda: load({}))
    print(f"3 clusters of {args.series} series, {len(PANELS)} panels over {args.hours} h\n")
    print(f"| load | CPU s | of the first | answers |\n|---|---|---|---|\n| first | {first:.3f} | 1 | |", flush=True)
    are_equal, total = True, 0.0
    for number in range(1, args.refreshes + 1):
        for server in clusters:
            write(server, labels, end, end + STEP_SECONDS)
        end += STEP_SECONDS
        found, seconds = cost(fleet.servers, idle, lambda: load({}))
        differ = [query for query, one, other in zip(PANELS, found, load({"nocache": "1"})) if one != other]
        are_equal, total = are_equal and not differ, total + seconds
        print(f"| refresh {number} | {seconds:.3f} | {seconds / first:.3f} | {differ or 'equal'} |", flush=True)
    print(f"\nA refresh costs {total / args.refreshes / first:.3f} of the first load; the goal is about 0.1 or less.\n")
    return are_equal


def scaling(args: argparse.Namespace, fleet: Fleet) -> None:
    """Prints what a query costs per cluster, over few and over many."""
    clusters, labels = fleet.clusters(args.many), encoded_labels(SMALL_CLUSTER_SERIES)
    end = int(time.time()) // STEP_SECONDS * STEP_SECONDS
    for server in clusters:
        write(server, labels, end - 1200, end)
    print("| clusters | CPU ms per query and cluster | of which in the global querier |\n|---|---|---|")
    figures = []
    for count in (args.few, args.many):
        querier = fleet.querier(clusters[:count])
        servers = [querier, *clusters[:count]]
        # Both sizes do the same work in all, so that noise weighs the same.
        rounds = max(1, args.queries * args.many // count // len(SCALING_QUERIES))

        def run(times: int = rounds, querier: Server = querier) -> None:
            ask(querier, SCALING_QUERIES * times, end - 900, end, {"nocache": "1"})

        run(2)
        idle, own_idle = idle_rate(servers), idle_rate([querier])
        (_, own), seconds = cost(servers, idle, lambda: cost([querier], own_idle, run))  # noqa: B023
        share = 1000 / (rounds * len(SCALING_QUERIES) * count)
        figures.append(seconds * share)
        print(f"| {count} | {seconds * share:.3f} | {own * share:.3f} |", flush=True)
    print(f"\nPer cluster, {args.many} cost {figures[1] / figures[0]:.2f} of what {args.few} cost; the goal is 1 or less.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--port", type=int, default=24000, help="servers listen on free ports above it")
    parser.add_argument("--series", type=int, default=10_000, help="in each cluster of the dashboard")
    parser.add_argument("--hours", type=float, default=6, help="more than 0.5, for a panel with an offset")
    parser.add_argument("--refreshes", type=int, default=5)
    parser.add_argument("--few", type=int, default=10)
    parser.add_argument("--many", type=int, default=100)
    parser.add_argument("--queries", type=int, default=200, help="over many clusters; over few, as many more as they are fewer")
    args = parser.parse_args()
    with running(args) as fleet:
        are_equal = dashboard(args, fleet)
    with running(args) as fleet:
        scaling(args, fleet)
    sys.exit(0 if are_equal else 1)


if __name__ == "__main__":
    main()
