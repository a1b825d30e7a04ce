#!/usr/bin/env python3
"""Compares default graphs over 30 days of churning pods with Prometheus's, and the size of the bucket, for one or several builds.

    bench/month.py --prometheus PATH --norn PATH [--norn PATH]... [--series 200] [--interval 60]

Prometheus reads generated blocks, and each build imports them with default settings and compacts until it is idle. The graphs have
Grafana's steps, on borders of hours and between them. The exit status is 1 if a graph of the first build differs by more than rounding.
"""

import argparse
import json
import math
import shutil
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from typing import Any

from history import BURSTS, PANELS
from history_blocks import BLOCK_MS, write_blocks
from processes import cpu_seconds
from wire import field, snappy, varint

DAY = 86_400
DAYS = 30
STEPS = (3600, 2419)
ROUNDING = 1e-9
WAIT_SECONDS_MAX = 900
# The catalogue must stay the same for this long: more than two rounds of the compactor.
IDLE_SECONDS = 45

# The values of a graph by query, step, series and time.
Points = dict[tuple[str, int, str, float], float]


def ask(address: str, path: str, **parameters: object) -> Any:
    with urllib.request.urlopen(f"http://{address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}") as answer:
        return json.load(answer)["data"]


@contextmanager
def running(command: list[str], address: str, home: Path) -> Iterator[int]:
    flags = [f"--web.listen-address={address}", f"--config.file={home}/empty.yml", "--storage.tsdb.retention.time=90d"]
    with subprocess.Popen(command + flags, cwd=home, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            for _ in range(WAIT_SECONDS_MAX):
                try:
                    ask(address, "query", query="up")
                    break
                except OSError:
                    time.sleep(1)
            yield process.pid
        finally:
            process.kill()


def graphs(address: str, end: int, interval: int) -> Points:
    points: Points = {}
    for panel, step in product([*PANELS, BURSTS, "rate(cpu_seconds_total{job='job-0'}[$__rate_interval])"], STEPS):
        query = panel.replace("$__rate_interval", f"{step + interval}s").replace("$__interval", f"{step}s")
        for one in ask(address, "query_range", query=query, start=end - DAYS * DAY, end=end, step=step)["result"]:
            points |= {(query, step, json.dumps(one["metric"], sort_keys=True), at): float(value) for at, value in one["values"]}
    return points


def publish_a_block(address: str) -> None:
    """Writes samples that are hours apart: compaction begins with a shard's first block."""
    for hours in (4, 0):
        sample = field(2, b"\x09" + struct.pack("<d", 1) + b"\x10" + varint((int(time.time()) - hours * 3600) * 1000))
        labels = (field(1, field(1, b"__name__") + field(2, f"live_{number}".encode())) for number in range(20))
        body = snappy(b"".join(field(1, label + sample) for label in labels))
        headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
        urllib.request.urlopen(urllib.request.Request(f"http://{address}/api/v1/write", body, headers)).close()


def settled_blocks(address: str, pid: int) -> list[Any]:
    before = None
    for _ in range(WAIT_SECONDS_MAX // IDLE_SECONDS):
        used = cpu_seconds(pid)
        time.sleep(IDLE_SECONDS)
        blocks: list[Any] = ask(address, "status/blocks")["blocks"]
        if blocks == before and cpu_seconds(pid) - used < IDLE_SECONDS / 10:
            return blocks
        before = blocks
    raise SystemExit("compaction does not end")


def size_of(block: Any) -> int:
    return int(block["seriesBytes"] + block["chunksBytes"])


def measure(norn: str, home: Path, args: argparse.Namespace, end: int, expected: Points) -> bool:
    """Prints the row of one build; returns whether its graphs are Prometheus's."""
    address, grpc, otlp = (f"127.0.0.1:{args.port + offset}" for offset in range(3))
    data = f"--data.dir={tempfile.mkdtemp(dir=home)}"
    command = [norn, "standalone", data, f"--grpc.listen-address={grpc}", f"--otlp.listen-address={otlp}"]
    with running(command, address, home) as pid:
        publish_a_block(address)
        subprocess.run(
            [norn, "import", "tsdb", home / "blocks", data, f"--cluster.address={grpc}"], check=True, capture_output=True
        )
        blocks = [block for block in settled_blocks(address, pid) if not block.get("tombstoned")]
        found = graphs(address, end, args.interval)
    differing = 0
    for key in found.keys() | expected.keys():
        values = found.get(key, math.inf), expected.get(key, math.inf)
        differing += not (math.isclose(*values, rel_tol=ROUNDING) or all(map(math.isnan, values)))
    sizes = [sum(size_of(block) for block in blocks if (block["resolution"] > 0) == is_coarse) for is_coarse in (False, True)]
    print(f"| {norn} | {differing} of {len(expected)} | {sizes[0] / 1e6:.1f} | {sizes[1] / 1e6:.1f} |", flush=True)
    return differing == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--prometheus", required=True)
    parser.add_argument("--norn", action="append", required=True, help="an absolute path")
    parser.add_argument("--series", type=int, default=200, help="at each time")
    parser.add_argument("--interval", type=int, default=60, help="seconds between samples")
    parser.add_argument("--port", type=int, default=19700, help="the first of 3 ports")
    args = parser.parse_args()
    end_ms = (int(time.time()) - DAY // 4) * 1000 // BLOCK_MS * BLOCK_MS
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        (home / "empty.yml").write_text("scrape_configs: []\n")
        write_blocks(home / "blocks", end_ms - DAYS * DAY * 1000, end_ms, args.series, args.interval * 1000)
        shutil.copytree(home / "blocks", home / "prometheus")
        address = f"127.0.0.1:{args.port}"
        with running([args.prometheus, f"--storage.tsdb.path={home}/prometheus"], address, home):
            expected = graphs(address, end_ms // 1000, args.interval)
        print("| build | points that differ | raw blocks, MB | downsampled blocks, MB |\n|---|---|---|---|")
        results = [measure(norn, home, args, end_ms // 1000, expected) for norn in args.norn]
    sys.exit(0 if expected and results[0] else 1)


if __name__ == "__main__":
    main()
