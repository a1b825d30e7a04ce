#!/usr/bin/env python3
"""Asks a week of blocks from gateways that have nothing cached, behind a store that answers late.

An ingester with eight shards writes the blocks into a directory, and a compactor merges them; they stay in --data for the next run. Gateways read
that directory by S3's protocol from a server in this script, which delays each answer, and limits the bytes per second of each gateway as its own
network would. Gateways are started anew for each query, and have no cache on disk.
"""

import argparse
import collections
import email.utils
import http.server
import os
import signal
import statistics
import sys
import threading
import time
import urllib.parse
from pathlib import Path
from typing import Any

from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import DAY_SECONDS, Promload, replay_start

SHARDS = 8
HEAD_SECONDS_MAX = 150 * 60
BUCKET = "cold"
QUERIES = {
    "one series for each pod": "sum(rate(process_cpu_seconds_total[10m]))",
    "a quarter of all series": "sum by (le) (rate(http_request_duration_seconds_bucket[10m]))",
}


class SlowStore(http.server.ThreadingHTTPServer):
    """Answers one gateway's reads of objects."""

    request_queue_size = 256

    def __init__(self, directory: Path, delay_ms: int, megabytes: int) -> None:
        super().__init__(("127.0.0.1", 0), ObjectRead)
        self.directory, self.delay, self.bytes_per_second = directory, delay_ms / 1000, megabytes * 1e6
        # A gateway opens blocks ahead of queries; it gets nothing before the query begins.
        self.query_began = threading.Event()
        self.lock, self.link_free_at, self.reads, self.sent = threading.Lock(), 0.0, 0, 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, address: Any) -> None:
        """A gateway that stops leaves its reads unfinished."""
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, address)

    def hold_back(self, size: int) -> None:
        """Waits for the delay, and until this many bytes have passed the link."""
        self.query_began.wait()
        time.sleep(self.delay)
        with self.lock:
            self.reads += 1
            self.sent += size
            self.link_free_at = max(self.link_free_at, time.monotonic()) + (
                size / self.bytes_per_second if self.bytes_per_second else 0
            )
            until = self.link_free_at
        time.sleep(max(0.0, until - time.monotonic()))


class ObjectRead(http.server.BaseHTTPRequestHandler):
    server: SlowStore
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        key = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path).removeprefix(f"/{BUCKET}/")
        path = os.path.join(self.server.directory, key)
        if ".." in key.split("/") or not os.path.isfile(path):
            return self.send_error(404)
        size = os.path.getsize(path)
        first, last = map(int, self.headers.get("Range", f"bytes=0-{size - 1}").removeprefix("bytes=").split("-"))
        with open(path, "rb") as file:
            file.seek(first)
            body = file.read(last + 1 - first)
        self.server.hold_back(len(body))
        self.send_response(206 if "Range" in self.headers else 200)
        headers = {
            "Content-Length": len(body),
            "Content-Range": f"bytes {first}-{first + len(body) - 1}/{size}",
            "ETag": '"0"',
            "Last-Modified": email.utils.formatdate(usegmt=True),
        }
        for name, value in headers.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


def active_blocks(cluster: LocalCluster) -> list[Any]:
    return [block for block in cluster.ask("status/blocks")["blocks"] if block.get("tombstoned") is None]


def load(cluster: LocalCluster, args: argparse.Namespace) -> int:
    """Writes the samples, and waits until the compactor has nothing left to do; returns their end."""
    cluster.start("compactor-0")
    start = replay_start(args.days * DAY_SECONDS)
    times = {"start": start, "duration": f"{args.days}d", "interval": "60s"}
    Promload(cluster.lab, args.promload).run("ingest", url=cluster.ingester_write_urls(), series=args.series, **times)
    end: int = start + args.days * DAY_SECONDS
    cluster.wait(
        "blocks", lambda: all((shard.get("publishedUntil") or 0) / 1000 > end - HEAD_SECONDS_MAX for shard in cluster.shards())
    )
    cluster.wait("merged blocks", lambda: len(active_blocks(cluster)) <= SHARDS * (args.days + 8))
    cluster.settle()
    cluster.stop("compactor-0", how=signal.SIGTERM)
    return end


def live_gateways(cluster: LocalCluster) -> int:
    return sum(member["role"] == "gateway" and member["live"] for member in cluster.ask("status/cluster")["members"])


def ask_cold(cluster: LocalCluster, graph: dict[str, Any], gateways: int, delay_ms: int, megabytes: int) -> list[float]:
    """Returns the ms of a query, how many reads it took, and their megabytes."""
    stores = {f"gateway-{number}": SlowStore(cluster.home / "objects", delay_ms, megabytes) for number in range(gateways)}
    for name, store in stores.items():
        bucket = {"bucket": BUCKET, "endpoint": f"127.0.0.1:{store.server_port}", "region": "here", "insecure": True}
        config = cluster.file(f"{name}-bucket.yml", {"type": "S3", "config": bucket | {"access_key": "any", "secret_key": "any"}})
        cluster.start(name, f"--objstore.config-file={config}")
    cluster.wait_ready()
    cluster.wait("the gateways", lambda: live_gateways(cluster) == gateways)
    began = time.monotonic()
    for store in stores.values():
        store.query_began.set()
    found = cluster.ask("query_range", **graph)["result"]
    took = (time.monotonic() - began) * 1000
    if not found or len(found[0]["values"]) < (graph["end"] - graph["start"]) // graph["step"] - 1:
        sys.exit(f"{graph['query']} has no result at some steps")
    cluster.stop(*stores, how=signal.SIGTERM)
    for store in stores.values():
        store.shutdown()
        store.server_close()
    return [took, sum(store.reads for store in stores.values()), sum(store.sent for store in stores.values()) / 1e6]


def measure(cluster: LocalCluster, args: argparse.Namespace, end: int) -> None:
    levels = collections.Counter(block["level"] for block in active_blocks(cluster))
    print(f"{args.series} series for {args.days} days; blocks by level: {dict(sorted(levels.items()))}")
    limited = [f"and {args.megabytes} MB/s for each gateway: 1 gateway", "2", "4"]
    print_head("query", "reads", "MB", "store without delay, ms", f"{args.delay_ms} ms late", *limited)
    settings = [(1, 0, 0), (1, args.delay_ms, 0), *((gateways, args.delay_ms, args.megabytes) for gateways in (1, 2, 4))]
    for name, query in QUERIES.items():
        graph = {"query": query, "start": end - args.days * DAY_SECONDS, "end": end, "step": 600, "nocache": 1}
        medians = []
        for setting in settings:
            runs = [ask_cold(cluster, graph, *setting) for _ in range(args.repeat)]
            medians.append([statistics.median(column) for column in zip(*runs)])
        print_row(name, *medians[0][1:], *(figures[0] for figures in medians))


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--data", required=True, type=Path, help="where the blocks are kept between runs")
    for name, default in [("series", 20_000), ("days", 7), ("delay-ms", 30), ("megabytes", 25), ("repeat", 3)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    with Lab(args.port, args.data) as lab:
        sections = {"cluster": {"shards": SHARDS}, "gateway": {"cache_size": "0B", "replication_factor": 1}}
        cluster = LocalCluster(lab, args.norn, name="cold", ingesters=1, **sections)
        cluster.boot()
        if not (cluster.home / "end").exists():
            cluster.file("end", load(cluster, args))
        measure(cluster, args, int((cluster.home / "end").read_text()))


if __name__ == "__main__":
    main()
