#!/usr/bin/env python3
"""Measures the time from sending a range query until its points are in a Polars data frame, as Arrow and as JSON.

    bench/data_frames.py [--norn PATH] [--series 1000] [--steps 10000] [--rounds 3] [--port PORT]

It needs Polars and pyarrow (tests/requirements.txt). A `norn standalone` on 127.0.0.1 gets counters with four labels, and a range query selects
them all. Each stored sample answers several steps, which keeps the loading short. Answers are neither cached nor compressed.
The routes take turns. The JSON route parses with Python's `json`, and builds the columns in Polars.

The client converts only when the whole body has arrived, so the three parts of a time add up: evaluation as the server's statistics
report it, encoding and transfer, and the client. The exit code is 1 if the frames differ. Only the process started here is stopped.
"""

# mypy: disable-error-code="import-not-found,import-untyped"

import argparse
import dataclasses
import gc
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
from collections.abc import Callable
from typing import Any

import polars
import pyarrow
from processes import cpu_seconds
from wire import field, snappy, varint

# Samples are this many steps of one second apart.
SAMPLE_SECONDS = 15
REQUEST_SERIES = 100
READY_SECONDS_MAX = 120
QUERY_SECONDS_MAX = 600
ARROW = "application/vnd.apache.arrow.stream"


@dataclasses.dataclass
class Timing:
    total: float
    evaluation: float
    client: float
    server_cpu: float
    client_cpu: float
    body_bytes: int


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


def wait_ready(url: str) -> None:
    deadline = time.monotonic() + READY_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            with urllib.request.urlopen(f"{url}/-/ready", timeout=5):
                return
        except OSError:
            time.sleep(0.2)
    sys.exit(f"{url} did not become ready")


def encode_series(number: int, times: range) -> bytes:
    labels = {"__name__": "requests_total", "instance": f"host-{number // 10}", "job": "api", "path": f"/v1/{number % 10}"}
    parts = [field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in labels.items()]
    for index, seconds in enumerate(times):
        parts.append(field(2, b"\x09" + struct.pack("<d", index * (number + 1) * 0.25) + b"\x10" + varint(seconds * 1000)))
    return field(1, b"".join(parts))


def load(url: str, series: int, times: range) -> None:
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    for first in range(0, series, REQUEST_SERIES):
        body = b"".join(encode_series(number, times) for number in range(first, min(first + REQUEST_SERIES, series)))
        urllib.request.urlopen(urllib.request.Request(f"{url}/api/v1/write", snappy(body), headers), timeout=120).close()


def frame_from_arrow(body: bytes) -> tuple[Any, Any]:
    """Returns the frame and the server's statistics."""
    return polars.read_ipc_stream(body), json.loads(pyarrow.ipc.open_stream(body).schema.metadata[b"stats"])


def frame_from_json(body: bytes) -> tuple[Any, Any]:
    """Returns the same as frame_from_arrow."""
    data = json.loads(body)["data"]
    frames = []
    for series in data["result"]:
        points = series["values"]
        times = polars.Series("time", [point[0] for point in points], polars.Float64) * 1000
        values = polars.Series("value", [point[1] for point in points], polars.String).cast(polars.Float64)
        labels = [polars.lit(value, polars.Categorical).alias(name) for name, value in series["metric"].items()]
        frames.append(polars.DataFrame([times.round().cast(polars.Datetime("ms", "UTC")), values]).with_columns(labels))
    return polars.concat(frames), data["stats"]


def measure(url: str, pid: int, media_type: str, convert: Callable[[bytes], tuple[Any, Any]]) -> tuple[Timing, Any]:
    cpu_before = cpu_seconds(pid)
    own_cpu_before = time.process_time()
    began = time.monotonic()
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": media_type}), timeout=QUERY_SECONDS_MAX) as answer:
        body = answer.read()
    arrived = time.monotonic()
    server_cpu = cpu_seconds(pid) - cpu_before
    frame, stats = convert(body)
    ended = time.monotonic()
    client_cpu = time.process_time() - own_cpu_before
    return Timing(ended - began, stats["timings"]["execTotalTime"], ended - arrived, server_cpu, client_cpu, len(body)), frame


def compare(url: str, pid: int, args: argparse.Namespace) -> bool:
    wait_ready(url)
    start = int(time.time()) - args.steps
    load(url, args.series, range(start, start + args.steps, SAMPLE_SECONDS))
    query = {"query": "requests_total", "start": start, "end": start + args.steps - 1, "step": 1, "stats": "true", "nocache": 1}
    query_url = f"{url}/api/v1/query_range?{urllib.parse.urlencode(query)}"
    print(
        "| route | seconds | evaluation | encoding and transfer | client | client's share | CPU s, server | CPU s, client | MB |"
    )
    print("|---" * 9 + "|")
    for _ in range(args.rounds):
        frames = []
        for name, media_type, convert in [("Arrow", ARROW, frame_from_arrow), ("JSON", "application/json", frame_from_json)]:
            timing, frame = measure(query_url, pid, media_type, convert)
            frames.append(frame)
            parts = [timing.total, timing.evaluation, timing.total - timing.evaluation - timing.client, timing.client]
            cells = [f"{seconds:.2f}" for seconds in parts]
            cells += [f"{timing.client / timing.total * 100:.0f} %", f"{timing.server_cpu:.2f}", f"{timing.client_cpu:.2f}"]
            cells.append(f"{timing.body_bytes / 1e6:.0f}")
            print(f"| {name} | {' | '.join(cells)} |", flush=True)
        if frames[0].height != args.series * args.steps or not frames[0].equals(frames[1]):
            return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", default="norn")
    parser.add_argument("--series", type=int, default=1000)
    parser.add_argument("--steps", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, help="default: a free one")
    args = parser.parse_args()
    # Python's collector would scan the parsed JSON again and again, which makes that route look slower than it has to be.
    gc.disable()
    address = f"127.0.0.1:{args.port or free_port()}"
    with tempfile.TemporaryDirectory(prefix="norn-frames-") as work:
        pathlib.Path(work, "empty.yml").write_text("scrape_configs: []\n")
        flags = [f"--config.file={work}/empty.yml", f"--data.dir={work}/data", f"--web.listen-address={address}"]
        flags.append(f"--query.timeout={QUERY_SECONDS_MAX}s")
        # With long windows, no block is written meanwhile.
        process = subprocess.Popen([args.norn, "standalone", *flags, "--storage.block-duration=12h", "--log.level=warn"])
        try:
            is_equal = compare(f"http://{address}", process.pid, args)
        finally:
            process.kill()
            process.wait()
    if not is_equal:
        sys.exit("the frames differ")


if __name__ == "__main__":
    main()
