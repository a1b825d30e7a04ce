#!/usr/bin/env python3
"""Measures what queries through a global querier cost, as the processor time of all processes.

    bench/global_queries.py [--norn PATH] [--series 10000] [--hours 6] [--refreshes 5] [--few 10] [--many 100] [--queries 200]

1. A dashboard of 30 panels over three clusters is loaded, and refreshed after new samples came. A refresh should cost about a tenth
   of the first load or less, and give the answers of a full evaluation.
2. The same queries run over few and over many small clusters. Many should cost no more per cluster than few.

Each cluster is a `norn standalone` on this machine. What the processes use while idle is subtracted. The exit code is 1 if answers
differ.
"""

import argparse
import concurrent.futures
import sys
from collections.abc import Sequence
from functools import partial

from harness import client
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab, Processes
from harness.promload import replay_start
from harness.systems import System, global_querier, standalone
from harness.wire import encode_labels, encode_sample, write_request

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


class Together(Processes):
    """The processes of several systems, for their processor time."""

    def __init__(self, systems: Sequence[System]) -> None:
        super().__init__(systems[0].lab, "together")
        self.systems = systems

    def pids(self, *_: str) -> list[int]:
        return [pid for system in self.systems for pid in system.pids()]


def start_clusters(lab: Lab, norn: str, count: int) -> dict[str, System]:
    """Returns clusters by the address at which other queriers ask them."""
    clusters = {}
    for number in range(count):
        address = lab.address()
        config = {"global": {"external_labels": {"cluster": f"c{number}"}}, "norn": {"global": {"listen_address": address}}}
        clusters[address] = standalone(lab, norn, name=f"c{number}", config=config | {"scrape_configs": []})
    return clusters


def start_querier(lab: Lab, norn: str, addresses: list[str]) -> System:
    clusters = {f"c{number}": [address] for number, address in enumerate(addresses)}
    return global_querier(lab, norn, clusters, name=f"over-{len(addresses)}")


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
        encoded.append(encode_labels(labels))
    return encoded


def write(server: System, labels: list[bytes], start: int, end: int) -> None:
    """Writes a sample every step, after `start` and up to `end`."""
    for first in range(start + STEP_SECONDS, end + 1, SLICE_SECONDS):
        times = range(first, min(first + SLICE_SECONDS, end + 1), STEP_SECONDS)
        patterns = [b"".join(encode_sample(at * 1000, at % 10**7 * (1 + pattern)) for at in times) for pattern in range(PATTERNS)]
        for offset in range(0, len(labels), REQUEST_SERIES):
            part = enumerate(labels[offset : offset + REQUEST_SERIES], offset)
            server.write(write_request(one + patterns[number // len(METRICS) % PATTERNS] for number, one in part))


def ask(querier: System, queries: list[str], start: int, end: int, more: dict[str, str]) -> list[bytes]:
    def one(query: str) -> bytes:
        body = client.get(
            client.api_url(querier.url, "query_range", query=query, start=start, end=end, step=STEP_SECONDS, **more)
        )
        if b'"warnings"' in body or b'"result":[]' in body:
            sys.exit(f"{query}: {body[-300:]!r}")
        return body

    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        return list(pool.map(one, queries))


def dashboard(args: argparse.Namespace, lab: Lab) -> bool:
    """Prints what the first load and each refresh cost; returns whether all answers were equal."""
    by_address = start_clusters(lab, args.norn, 3)
    clusters = list(by_address.values())
    labels = encoded_labels(args.series)
    span = int(args.hours * 3600) // STEP_SECONDS * STEP_SECONDS
    end = replay_start(span + args.refreshes * STEP_SECONDS) + span
    with concurrent.futures.ThreadPoolExecutor(len(clusters)) as pool:
        list(pool.map(lambda server: write(server, labels, end - span, end), clusters))
    querier = start_querier(lab, args.norn, list(by_address))
    everything = Together([querier, *clusters])
    everything.settle()

    def load(more: dict[str, str]) -> list[bytes]:
        # As the shipped data source asks.
        return ask(querier, PANELS, end - span, end, {"partial_response": "true", **more})

    # Blocks are in memory from here on, so that the first load is not dearer for reading them.
    load({"nocache": "1"})
    idle = everything.idle_cores()
    first = everything.cost(lambda: load({}), idle)
    print(f"3 clusters of {args.series} series, {len(PANELS)} panels over {args.hours} h")
    print_head("load", "CPU ms", "% of the first", "answers")
    print_row("first", first * 1000, 100, "")
    found: list[bytes] = []
    are_equal, total = True, 0.0
    for number in range(1, args.refreshes + 1):
        for server in clusters:
            write(server, labels, end, end + STEP_SECONDS)
        end += STEP_SECONDS
        found.clear()
        seconds = everything.cost(lambda: found.extend(load({})), idle)
        differ = [query for query, one, other in zip(PANELS, found, load({"nocache": "1"})) if one != other]
        are_equal, total = are_equal and not differ, total + seconds
        print_row(f"refresh {number}", seconds * 1000, 100 * seconds / first, differ or "equal")
    print(f"\nA refresh costs {total / args.refreshes / first:.3f} of the first load; the goal is about 0.1 or less.")
    return are_equal


def scaling(args: argparse.Namespace, lab: Lab) -> None:
    """Prints what a query costs per cluster, over few and over many."""
    clusters = start_clusters(lab, args.norn, args.many)
    end = replay_start(1200) + 1200
    for server in clusters.values():
        write(server, encoded_labels(SMALL_CLUSTER_SERIES), end - 1200, end)
    print_head("clusters", "CPU µs per query and cluster", "of which in the global querier")
    figures = []
    for count in (args.few, args.many):
        querier = start_querier(lab, args.norn, list(clusters)[:count])
        everything = Together([querier, *list(clusters.values())[:count]])
        # Both sizes do the same work in all, so that noise weighs the same.
        rounds = max(1, args.queries * args.many // count // len(SCALING_QUERIES))
        ask(querier, SCALING_QUERIES * 2, end - 900, end, {"nocache": "1"})
        work = partial(ask, querier, SCALING_QUERIES * rounds, end - 900, end, {"nocache": "1"})
        share = 1e6 / (rounds * len(SCALING_QUERIES) * count)
        figures.append(everything.cost(work, everything.idle_cores()) * share)
        print_row(count, figures[-1], querier.cost(work, querier.idle_cores()) * share)
    print(f"\nPer cluster, {args.many} cost {figures[1] / figures[0]:.2f} of what {args.few} cost; the goal is 1 or less.")


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("--series", type=int, default=10_000, help="in each cluster of the dashboard")
    parser.add_argument("--hours", type=float, default=6, help="more than 0.5, for a panel with an offset")
    parser.add_argument("--refreshes", type=int, default=5)
    parser.add_argument("--few", type=int, default=10)
    parser.add_argument("--many", type=int, default=100)
    parser.add_argument("--queries", type=int, default=200, help="over many clusters; over few, as many more as they are fewer")
    args = parser.parse_args()
    with Lab(args.port) as lab:
        are_equal = dashboard(args, lab)
    with Lab(args.port) as lab:
        scaling(args, lab)
    sys.exit(0 if are_equal else 1)


if __name__ == "__main__":
    main()
