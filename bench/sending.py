#!/usr/bin/env python3
"""Pushes the same samples to vmagent and to a Norn, which each send them to a Norn of their own.

It prints the time to send a backlog, the lag with a healthy link, and the processor time of a sample. Both senders must first
receive the samples, so a Norn without a receiver is measured too: the difference is the cost of sending.
The lag lasts from an acknowledgement until the receiver has the sample, so the longest is what a switch to a standby can lose.
"""

import argparse
import statistics
import time
from functools import cache, partial

from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.systems import NO_SCRAPES, System, single_server, standalone
from harness.wire import encode_labels, encode_sample, write_request

SENDERS = ("norn", "vmagent", "norn-without-receiver")
REQUEST_SERIES = 2000
BACKLOG_INTERVAL_SECONDS = 30
# No multiple of a sender's period, so that pushes meet all its phases.
LIVE_INTERVAL_SECONDS = 7.3


def start_sender(lab: Lab, args: argparse.Namespace, name: str, url: str) -> System:
    if name != "vmagent":
        receivers = [{"url": url}] if name == "norn" else []
        return standalone(lab, args.norn, name=name, config={**NO_SCRAPES, "remote_write": receivers})
    system = System(lab, name)
    address = lab.address()
    flags = [f"url={url}", "forcePromProto", "retryMaxInterval=5s", f"tmpDataPath={system.home}/queue"]
    command = [f"{args.peers}/vmagent", f"-httpListenAddr={address}", *(f"-remoteWrite.{flag}" for flag in flags)]
    return single_server(system, address, command)


@cache
def encode_series(count: int) -> list[bytes]:
    return [
        encode_labels({"__name__": "sent", "pod": f"pod-{number // 100}", "path": f"/{number % 100}"}) for number in range(count)
    ]


def push(sender: System, series: int, seconds: float) -> float:
    """Pushes a sample of each series, and returns the time of the first acknowledgement."""
    sample = encode_sample(round(seconds * 1000), seconds % 1000)
    acknowledged = []
    for first in range(0, series, REQUEST_SERIES):
        sender.write(write_request(labels + sample for labels in encode_series(series)[first : first + REQUEST_SERIES]))
        acknowledged.append(time.time())
    return acknowledged[0]


def has_samples(hub: System, count: int) -> bool:
    return hub.metric("server", "norn_ingester_samples_total", "accepted") >= count


def measure(lab: Lab, args: argparse.Namespace, name: str) -> dict[str, object]:
    hub = standalone(lab, args.norn, name=f"hub-of-{name}")
    hub.stop()
    sender = start_sender(lab, args, name, hub.write_urls[0])
    sent_series = 0 if name == "norn-without-receiver" else args.series
    steps = args.backlog // BACKLOG_INTERVAL_SECONDS
    first = time.time() - args.backlog
    cpu_before = sender.cpu()
    for step in range(steps):
        push(sender, args.series, first + step * BACKLOG_INTERVAL_SECONDS)
    hub.spawn("server", hub.commands["server"])
    hub.wait_ready()
    began = time.time()
    hub.wait("the backlog", partial(has_samples, hub, steps * sent_series))
    backlog_seconds = time.time() - began
    cpu_between = sender.cpu()

    lags = []
    for step in range(steps + 1, steps + args.rounds + 1):
        acknowledged = push(sender, args.series, time.time())
        hub.wait("new samples", partial(has_samples, hub, step * sent_series))
        lags.append(time.time() - acknowledged)
        time.sleep(max(0, LIVE_INTERVAL_SECONDS - lags[-1]))
    figures: dict[str, object] = {
        "seconds to send the backlog": backlog_seconds if sent_series else "",
        "median lag, s": statistics.median(lags) if sent_series else "",
        "longest lag, which a standby can lose, s": max(lags) if sent_series else "",
        "µs a sample of the backlog": (cpu_between - cpu_before) * 1e6 / (steps * args.series),
        "µs a live sample": (sender.cpu() - cpu_between) * 1e6 / (args.rounds * args.series),
    }
    sender.stop()
    hub.stop()
    return figures


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--backlog", type=int, default=3600, help="seconds")
    parser.add_argument("--rounds", type=int, default=12, help="the pushes with a healthy link")
    args = parser.parse_args()
    with Lab(args.port) as lab:
        print_columns(f"{args.series:,} series", SENDERS, [measure(lab, args, name) for name in SENDERS])


if __name__ == "__main__":
    main()
