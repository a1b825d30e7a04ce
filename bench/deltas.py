#!/usr/bin/env python3
"""Measures the processor time of OpenTelemetry's deltas and cumulative points in two builds.

    bench/deltas.py OTHER-NORN [--norn PATH] [--series 10000] [--exports 100]

For each row, two new standalones get the same requests in turns. A row ends early after 35 seconds, so a run takes less than
three minutes. The exit status is 1 if a build does not count all events.
"""

import os
import struct
import time
from typing import NamedTuple

from harness import client, systems
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.systems import System
from harness.wire import encode_attribute, field

PODS = 4
STEP_SECONDS = 15
ROW_SECONDS_MAX = 35
PROTOBUF = {"Content-Type": "application/x-protobuf"}


class Senders(NamedTuple):
    title: str
    is_delta: bool = True
    # Less than the step leaves a pause before each delta.
    interval_seconds: int = STEP_SECONDS
    share_series: bool = False


ROWS = [
    Senders("a delta"),
    Senders("a delta after a pause", interval_seconds=STEP_SECONDS // 3),
    Senders(f"a delta of {PODS} pods with the same labels", share_series=True),
    Senders("a cumulative point", is_delta=False),
]


def encode_export(senders: Senders, pod: int, attributes: list[bytes], first_seconds: int, export: int) -> bytes:
    """Returns a pod's request. Each pod counts another amount, since 0.7.0 takes equal deltas for retries."""
    end = first_seconds + (export + 1) * STEP_SECONDS
    start = end - senders.interval_seconds if senders.is_delta else first_seconds
    value = (pod + 1) * (1 if senders.is_delta else export + 1)
    numbers = struct.pack("<BQBQBq", 2 << 3 | 1, start * 10**9, 3 << 3 | 1, end * 10**9, 6 << 3 | 1, value)
    points = b"".join(field(1, numbers + one) for one in attributes)
    temporality_and_monotonic = bytes([2 << 3, 1 if senders.is_delta else 2, 3 << 3, 1])
    metric = field(1, b"orders") + field(7, points + temporality_and_monotonic)
    resource = encode_attribute(1, "service.name", "shop") + encode_attribute(1, "k8s.pod.name", f"shop-{pod}")
    if not senders.share_series:
        resource += encode_attribute(1, "service.instance.id", str(pod))
    return field(1, field(1, resource) + field(2, field(2, metric)))


def send_export(system: System, request: bytes) -> None:
    if response := client.get(f"{system.url}/v1/metrics", request, PROTOBUF):
        raise SystemExit(f"{system.name} rejected points: {response!r}")


def measure(builds: list[System], senders: Senders, series: int, exports: int) -> list[float]:
    """Returns the µs of a point in each build. The first export creates the series, and is not counted."""
    routes = range(series // PODS)
    attributes = [encode_attribute(7, "route", f"/items/{route}") + encode_attribute(7, "status", "200") for route in routes]
    first_seconds = int(time.time()) - exports * STEP_SECONDS
    deadline = time.monotonic() + ROW_SECONDS_MAX
    sent = 0
    while sent < 2 or (sent < exports and time.monotonic() < deadline):
        if sent == 1:
            before = [build.cpu() for build in builds]
        for pod in range(PODS):
            request = encode_export(senders, pod, attributes, first_seconds, sent)
            for build in builds:
                send_export(build, request)
        sent += 1
    seconds = [build.cpu() - began for build, began in zip(builds, before)]
    events = sent * len(routes) * sum(range(1, PODS + 1))
    for build in builds:
        counted = build.number("sum(orders_total)", time=first_seconds + sent * STEP_SECONDS + 1)
        if counted != events:
            raise SystemExit(f"{build.name} counted {counted:,.0f} of {events:,} events")
    return [one * 1e6 / ((sent - 1) * len(routes) * PODS) for one in seconds]


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("before", type=os.path.abspath, help="the build to compare with")
    parser.add_argument("--series", type=int, default=10_000, help="the points of all pods in one export")
    parser.add_argument("--exports", type=int, default=100, help=f"they are {STEP_SECONDS} seconds apart, and end now")
    args = parser.parse_args()
    print_head("processor µs", "before", "Norn", "ratio")
    for senders in ROWS:
        with Lab(args.port) as lab:
            builds = [systems.standalone(lab, args.before, name="before"), systems.standalone(lab, args.norn)]
            before, now = measure(builds, senders, args.series, args.exports)
        print_row(senders.title, before, now, now / before)


if __name__ == "__main__":
    main()
