#!/usr/bin/env python3
"""Measures the processor time of the pushes of HA pairs in two builds.

    bench/pairs.py OTHER-NORN [--norn PATH] [--pairs 4] [--series 2500] [--rounds 100]

Two new clusters of three ingesters get the same requests in turns. The replicas of a pair push to different ingesters.
The exit status is 1 if a build does not store each sample once.
"""

import os
import time

from harness import client
from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.wire import encode_labels, encode_sample, write_request

STEP_MS = 5000
# The first creates the series, and in the second their writers begin to use references.
WARM_ROUNDS = 2


def list_series(pair: int, replica: str, count: int) -> list[bytes]:
    own = {"__name__": "requests_total", "job": "shop", "cluster": f"site-{pair}", "__replica__": replica}
    return [encode_labels(own | {"pod": f"shop-{number // 50}", "route": f"/items/{number % 50}"}) for number in range(count)]


def measure(clusters: list[LocalCluster], replicas: list[str], pairs: int, series: int, rounds: int) -> list[float]:
    """Returns the µs of a stored sample in each cluster. An empty name stands for a server that is in no pair."""
    senders = [list_series(pair, replica, series) for pair in range(pairs) for replica in replicas]
    first_ms = round(time.time() * 1000) - rounds * STEP_MS
    for number in range(rounds):
        if number == WARM_ROUNDS:
            before = [cluster.cpu() for cluster in clusters]
        for place, labels in enumerate(senders):
            sample = encode_sample(first_ms + number * STEP_MS + place, number)
            request = write_request(one + sample for one in labels)
            for cluster in clusters:
                urls = cluster.ingester_write_urls()
                client.get(urls[place % len(urls)], request, client.REMOTE_WRITE | {"User-Agent": f"sender-{place}"})
    seconds = [cluster.cpu() - began for cluster, began in zip(clusters, before)]
    for cluster in clusters:
        stored = cluster.number("sum(count_over_time(requests_total[1d]))")
        if stored != pairs * series * rounds:
            raise SystemExit(f"{cluster.name} stored {stored:,.0f} of {pairs * series * rounds:,} samples")
    return [one * 1e6 / (pairs * series * (rounds - WARM_ROUNDS)) for one in seconds]


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("before", type=os.path.abspath, help="the build to compare with")
    parser.add_argument("--pairs", type=int, default=4)
    parser.add_argument("--series", type=int, default=2500, help="of each pair, and so of each push")
    parser.add_argument("--rounds", type=int, default=100, help=f"they are {STEP_MS} ms apart, and end now")
    args = parser.parse_args()
    print_head("processor µs of a stored sample", "before", "Norn", "ratio")
    for title, replicas in ("from an HA pair", ["a", "b"]), ("from a single server", [""]):
        with Lab(args.port) as lab:
            clusters = [LocalCluster(lab, args.before, name="before"), LocalCluster(lab, args.norn)]
            for cluster in clusters:
                cluster.boot()
            before, now = measure(clusters, replicas, args.pairs, args.series, args.rounds)
        print_row(title, before, now, now / before)


if __name__ == "__main__":
    main()
