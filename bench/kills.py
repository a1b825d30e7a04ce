#!/usr/bin/env python3
"""Starts `norn cluster`, writes to it at a steady rate, kills a process, and checks every acknowledged sample.

Each victim gets a new cluster. A query every 100 ms shows for how long answers stop. A killed querier or gateway is started
again before the samples are read back. The exit status is 1 if a sample is lost or wrong.
"""

import argparse
import signal
import time

from harness import client
from harness.cluster import LaunchedCluster
from harness.command import cell, parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import Promload, report_of

PROBE_PAUSE_SECONDS = 0.1
PROBE_TIMEOUT_SECONDS = 5
MEMBERS = ["ingester-0", "ingester-1", "ingester-2", "scraper-0", "querier", "gateway", "compactor", "ruler"]


def answers(cluster: LaunchedCluster) -> bool:
    try:
        client.get(client.api_url(cluster.url, "query", query="count(up)"), timeout=PROBE_TIMEOUT_SECONDS)
    except OSError:
        return False
    return True


def measure(lab: Lab, args: argparse.Namespace, victim: str) -> None:
    cluster = LaunchedCluster(lab, args.norn)
    promload = Promload(lab, args.promload)
    journal = cluster.home / "journal"
    # The cluster scrapes itself, so much older samples would be late ones.
    times = {"start": int(time.time()) - args.minutes * 60, "duration": f"{args.minutes}m", "rate": args.rate}
    load = promload.start("ingest", url=cluster.write_urls[victim == "ingester-0"], series=args.series, journal=journal, **times)
    time.sleep(args.before)
    cluster.stop_member(victim, signal.SIGKILL)
    last_answer = time.monotonic()
    gap = 0.0
    while load.poll() is None:
        is_answered = answers(cluster)
        gap = max(gap, time.monotonic() - last_answer)
        if is_answered:
            last_answer = time.monotonic()
        time.sleep(PROBE_PAUSE_SECONDS)
    sent = report_of(load)
    longest = cell(gap) + ("" if answers(cluster) else " and on")
    if victim in ("querier", "gateway"):
        cluster.start_member(victim, args.norn)
    promload.run("verify", url=cluster.url, journal=journal, every=args.every)
    print_row(victim, longest, sent["retries"], sent["latency_ms"]["max"], sent["samples_acked"])


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=100_000, help="samples a second")
    parser.add_argument("--minutes", type=int, default=10, help="virtual minutes of load")
    parser.add_argument("--before", type=float, default=10.0, help="seconds of load before the kill")
    parser.add_argument("--every", type=int, default=1, help="read back one pod in this many")
    parser.add_argument("--kill", nargs="*", choices=MEMBERS, default=MEMBERS)
    args = parser.parse_args()
    print_head("killed", "longest time without an answer, s", "writes sent again", "slowest write, ms", "samples, none lost")
    for victim in args.kill:
        with Lab(args.port) as lab:
            measure(lab, args, victim)


if __name__ == "__main__":
    main()
