#!/usr/bin/env python3
"""Measures the time from sending a range query until its points are in a Polars data frame, as Arrow and as JSON.

    bench/data_frames.py [--norn PATH] [--series 1000] [--steps 10000] [--rounds 3]

It needs Polars and pyarrow (tests/requirements.txt). A `norn standalone` on 127.0.0.1 gets counters with four labels, and a range query selects
them all. Each stored sample answers several steps, which keeps the loading short. Answers are neither cached nor compressed.
The routes take turns. The JSON route parses with Python's `json`, and builds the columns in Polars.

The client converts only when the whole body has arrived, so the three parts of a time add up: evaluation as the server's statistics
report it, encoding and transfer, and the client. The exit code is 1 if the frames differ.
"""

# mypy: disable-error-code="import-not-found,import-untyped"

import argparse
import dataclasses
import gc
import json
import sys
import time
from collections.abc import Callable
from typing import Any

import polars
import pyarrow
from harness import client
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import replay_start
from harness.systems import System, standalone
from harness.wire import encode_labels, encode_sample, write_request

# Samples are this many steps of one second apart.
SAMPLE_SECONDS = 15
REQUEST_SERIES = 100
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


def encode_series(number: int, times: range) -> bytes:
    labels = {"__name__": "requests_total", "instance": f"host-{number // 10}", "job": "api", "path": f"/v1/{number % 10}"}
    samples = (encode_sample(seconds * 1000, index * (number + 1) * 0.25) for index, seconds in enumerate(times))
    return encode_labels(labels) + b"".join(samples)


def load(norn: System, series: int, times: range) -> None:
    for first in range(0, series, REQUEST_SERIES):
        norn.write(write_request(encode_series(number, times) for number in range(first, min(first + REQUEST_SERIES, series))))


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


def measure(url: str, norn: System, media_type: str, convert: Callable[[bytes], tuple[Any, Any]]) -> tuple[Timing, Any]:
    cpu_before = norn.cpu()
    own_cpu_before = time.process_time()
    began = time.monotonic()
    body = client.get(url, headers={"Accept": media_type}, timeout=QUERY_SECONDS_MAX)
    arrived = time.monotonic()
    server_cpu = norn.cpu() - cpu_before
    frame, stats = convert(body)
    ended = time.monotonic()
    client_cpu = time.process_time() - own_cpu_before
    return Timing(ended - began, stats["timings"]["execTotalTime"], ended - arrived, server_cpu, client_cpu, len(body)), frame


def compare(norn: System, args: argparse.Namespace) -> bool:
    start = replay_start(args.steps)
    load(norn, args.series, range(start, start + args.steps, SAMPLE_SECONDS))
    query = {"query": "requests_total", "start": start, "end": start + args.steps - 1, "step": 1, "stats": "true", "nocache": 1}
    query_url = client.api_url(norn.url, "query_range", **query)
    phases = ["seconds", "evaluation", "encoding and transfer", "client"]
    print_head("route", *phases, "client's share, %", "CPU s, server", "CPU s, client", "MB")
    for _ in range(args.rounds):
        frames = []
        for name, media_type, convert in [("Arrow", ARROW, frame_from_arrow), ("JSON", "application/json", frame_from_json)]:
            timing, frame = measure(query_url, norn, media_type, convert)
            frames.append(frame)
            parts = [timing.total, timing.evaluation, timing.total - timing.evaluation - timing.client, timing.client]
            print_row(
                name, *parts, timing.client / timing.total * 100, timing.server_cpu, timing.client_cpu, timing.body_bytes / 1e6
            )
        if frames[0].height != args.series * args.steps or not frames[0].equals(frames[1]):
            return False
    return True


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("--series", type=int, default=1000)
    parser.add_argument("--steps", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    # Python's collector would scan the parsed JSON again and again, which makes that route look slower than it has to be.
    gc.disable()
    with Lab(args.port) as lab:
        # With long windows, no block is written meanwhile.
        norn = standalone(lab, args.norn, f"--query.timeout={QUERY_SECONDS_MAX}s", "--storage.block-duration=12h")
        if not compare(norn, args):
            sys.exit("the frames differ")


if __name__ == "__main__":
    main()
