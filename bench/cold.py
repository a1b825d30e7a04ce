#!/usr/bin/env python3
"""Asks a week of blocks from gateways that have nothing cached, behind a store that answers late.

    bench/cold.py --promload PATH --data DIR [--norn PATH] [--series 20000] [--days 7] [--delay-ms 30] [--megabytes 25] [--repeat 3]

An ingester with eight shards writes the blocks into a directory, and a compactor merges them; they stay in DIR for the next run. Gateways read
that directory by S3's protocol from a server in this script, which delays each answer, and limits the bytes per second of each gateway as its own
network would. Gateways are started anew for each query, and have no cache on disk. Only processes started here are stopped.
"""

import argparse
import collections
import email.utils
import http.server
import json
import os
import statistics
import subprocess
import sys
import threading
import time
import urllib.parse

from beside import STOP_SECONDS_MAX, free_port, promload, settle, wait_ready
from explosion import get, wait_until

SHARDS = 8
BUCKET = "cold"
QUERIES = {
    "one series for each pod": "sum(rate(process_cpu_seconds_total[10m]))",
    "a quarter of all series": "sum by (le) (rate(http_request_duration_seconds_bucket[10m]))",
}


class SlowStore(http.server.ThreadingHTTPServer):
    """Answers one gateway's reads of objects."""

    request_queue_size = 256

    def __init__(self, directory, delay_ms, megabytes):
        super().__init__(("127.0.0.1", 0), ObjectRead)
        self.directory, self.delay, self.bytes_per_second = directory, delay_ms / 1000, megabytes * 1e6
        # A gateway opens blocks ahead of queries; it gets nothing before the query begins.
        self.query_began = threading.Event()
        self.lock, self.link_free_at, self.reads, self.sent = threading.Lock(), 0.0, 0, 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, address):
        """A gateway that stops leaves its reads unfinished."""
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, address)

    def hold_back(self, size):
        """Waits for the delay, and until this many bytes have passed the link."""
        self.query_began.wait()
        time.sleep(self.delay)
        with self.lock:
            self.reads += 1
            self.sent += size
            self.link_free_at = max(self.link_free_at, time.monotonic()) + (size / self.bytes_per_second if self.bytes_per_second else 0)
            until = self.link_free_at
        time.sleep(max(0.0, until - time.monotonic()))


class ObjectRead(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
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
        headers = {"Content-Length": len(body), "Content-Range": f"bytes {first}-{first + len(body) - 1}/{size}", "ETag": '"0"',
                   "Last-Modified": email.utils.formatdate(usegmt=True)}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Role:
    """One process of the cluster, until the `with` ends or it is stopped."""

    def __init__(self, args, seed, role, name, objstore=None):
        port = free_port()
        home = os.path.join(args.data, name)
        os.makedirs(home, exist_ok=True)
        grpc = seed if role == "ingester" else f"127.0.0.1:{free_port()}"
        node = {"name": name, "grpc_listen_address": grpc, "http_listen_address": f"127.0.0.1:{port}"}
        node |= {"otlp_listen_address": f"127.0.0.1:{free_port()}"} if role == "ingester" else {}
        config = {
            "cluster": {"name": "cold", "shards": SHARDS, "ingesters": [{"name": "ingester", "address": seed}]},
            "node": node,
            "storage": {"path": f"{home}/data", "downsample_5m_after": "0d", "downsample_1h_after": "0d"},
            "objstore": objstore or {"type": "FILESYSTEM", "config": {"directory": f"{args.data}/objects"}},
            "gateway": {"cache_size": "0B", "replication_factor": 1},
        }
        with open(f"{home}/norn.yml", "w") as out:
            json.dump({"norn": config}, out)
        with open(f"{home}/log", "a") as log:
            self.process = subprocess.Popen([args.norn, role, f"--config.file={home}/norn.yml"], stdout=log, stderr=log)
        self.url = f"http://127.0.0.1:{port}"

    def __enter__(self):
        return self

    def ready(self):
        wait_ready(self.process, self.url + "/-/ready")

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(STOP_SECONDS_MAX)


def active_blocks(querier):
    return [block for block in get(f"{querier.url}/api/v1/status/blocks")["blocks"] if block.get("tombstoned") is None]


def load(args, meta, ingester, querier):
    """Writes the samples, and waits until the compactor has nothing left to do."""
    with Role(args, meta["seed"], "compactor", "compactor") as compactor:
        code, result = promload(args, "ingest", "--url", ingester.url + "/api/v1/write", "--series", args.series, "--interval", "60s",
                                "--start", meta["end"] - args.days * 86400, "--duration", f"{args.days}d")
        if code != 0:
            sys.exit(f"not all samples were taken: {result}")
        settle(ingester.process.pid)
        wait_until("merged blocks", 600, lambda: len(active_blocks(querier)) <= SHARDS * (args.days + 8))
        settle(compactor.process.pid)


def ask_cold(args, meta, querier, query, gateways, delay_ms, megabytes):
    """Returns the ms of a query, how many reads it took, and their megabytes."""
    stores = [SlowStore(f"{args.data}/objects", delay_ms, megabytes) for _ in range(gateways)]
    s3 = lambda store: {"type": "S3", "config": {"bucket": BUCKET, "endpoint": f"127.0.0.1:{store.server_port}", "region": "here",
                                                 "insecure": True, "access_key": "any", "secret_key": "any"}}
    roles = [Role(args, meta["seed"], "gateway", f"gateway-{at}", s3(store)) for at, store in enumerate(stores)]
    try:
        for role in roles:
            role.ready()
        members = lambda: get(f"{querier.url}/api/v1/status/cluster")["members"]
        wait_until("the gateways", 60, lambda: sum(one["role"] == "gateway" and one["live"] for one in members()) == gateways)
        began = time.monotonic()
        for store in stores:
            store.query_began.set()
        found = get(f"{querier.url}/api/v1/query_range", query=query, start=meta["end"] - args.days * 86400, end=meta["end"], step=600, nocache=1)
        took = (time.monotonic() - began) * 1000
        if not found["result"] or len(found["result"][0]["values"]) < args.days * 144 - 1:
            sys.exit(f"{query} has no result at some steps")
        return took, sum(store.reads for store in stores), sum(store.sent for store in stores) / 1e6
    finally:
        for role, store in zip(roles, stores):
            role.__exit__()
            store.shutdown()
            store.server_close()


def measure(args, meta, querier):
    levels = collections.Counter(block["level"] for block in active_blocks(querier))
    print(f"{args.series} series for {args.days} days; blocks by level: {dict(sorted(levels.items()))}\n")
    print(f"| query | reads | MB | store without delay, ms | {args.delay_ms} ms late | "
          f"and {args.megabytes} MB/s for each gateway: 1 gateway | 2 | 4 |\n|{'---|' * 8}")
    for name, query in QUERIES.items():
        def median(gateways, delay_ms, megabytes):
            runs = [ask_cold(args, meta, querier, query, gateways, delay_ms, megabytes) for _ in range(args.repeat)]
            return [statistics.median(column) for column in zip(*runs)]
        at_once, reads, size = median(1, 0, 0)
        late = median(1, args.delay_ms, 0)[0]
        limited = " | ".join(f"{median(gateways, args.delay_ms, args.megabytes)[0]:.0f}" for gateways in (1, 2, 4))
        print(f"| {name} | {reads} | {size:.1f} | {at_once:.0f} | {late:.0f} | {limited} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--data", required=True, type=os.path.abspath, help="where the blocks are kept between runs")
    parser.add_argument("--norn", default="target/dist/norn")
    for name, default in [("series", 20_000), ("days", 7), ("delay-ms", 30), ("megabytes", 25), ("repeat", 3)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    os.makedirs(args.data, exist_ok=True)
    loaded = f"{args.data}/loaded.json"
    meta = json.load(open(loaded)) if os.path.exists(loaded) else {"seed": f"127.0.0.1:{free_port()}", "end": int(time.time()) // 60 * 60}
    with Role(args, meta["seed"], "ingester", "ingester") as ingester, Role(args, meta["seed"], "querier", "querier") as querier:
        ingester.ready()
        querier.ready()
        if not os.path.exists(loaded):
            load(args, meta, ingester, querier)
            with open(loaded, "w") as out:
                json.dump(meta, out)
        measure(args, meta, querier)


if __name__ == "__main__":
    main()
