#!/usr/bin/env python3
"""What a current sample costs in clusters of several sizes, with the same load for each node, pushed and scraped.

    bench/writes.py [--before OTHER-NORN]             3 nodes and 12; then 12 shards and 192 on three nodes
    bench/writes.py 3x3 --targets 50 --only pushed    30 pushes a second

The clusters run one after the other, and every second size is compared with the one before it.
The exit status is 1 if a push failed, or if scrapes or samples are missing. bench/METHODS.md has the method.
It needs the packages of bench/requirements.txt.
"""

import argparse
import os
import re
import signal
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from harness import client
from harness.cluster import LocalCluster
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.systems import COPIES, NO_SCRAPES
from harness.usage import read_machine_idle_seconds
from workload.pods import make_pods, parse_series
from workload.senders import Sender, push_at_random, push_in_sequence
from workload.store import LEADERS_SECONDS
from workload.targets import Page, Targets, count_stored, make_pages

# The first creates the series, and in the second their writers begin to use references.
WARM_INTERVALS = 2
IDLE_LOOKS = 3
IDLE_SECONDS = 2
SEQUENTIAL_SECONDS = 3
QUERIES = 200
COUNTERS = {
    "batches": "norn_ingester_batches_total",
    "entries": "norn_ingester_shard_applied_index",
    "fsyncs": "norn_ingester_fsyncs_total",
}


class Size(NamedTuple):
    nodes: int
    shards: int

    def __str__(self) -> str:
        return f"{self.nodes}x{self.shards}"


def parse_size(text: str) -> Size:
    match = re.fullmatch(r"(\d+)x([1-9]\d*)", text)
    if not match or int(match[1]) < COPIES:
        raise argparse.ArgumentTypeError(f"{text} is not NODESxSHARDS with at least {COPIES} nodes")
    return Size(int(match[1]), int(match[2]))


def read_counters(cluster: LocalCluster) -> dict[str, float]:
    """Returns the sums of all ingesters, without the counters that their build lacks."""
    text = b"".join(client.get(f"{cluster.urls[name]}/metrics") for name in cluster.ingesters()).decode()
    counters = {}
    for title, name in COUNTERS.items():
        if values := re.findall(rf"^{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE):
            counters[title] = sum(map(float, values))
    # Every replica applies each entry.
    counters["entries"] /= COPIES
    return counters


class Measurement:
    """One build at one size."""

    def __init__(self, lab: Lab, norn: str, size: Size, pages: Sequence[Page], args: argparse.Namespace) -> None:
        flags = ["--enable-feature=join-pushes"] if args.join_pushes else []
        settings = {"shards": size.shards, "split_series": 0}
        self.cluster = LocalCluster(lab, norn, *flags, ingesters=size.nodes, cluster=settings)
        self.size = size
        self.pages = pages[: size.nodes * args.targets]
        self.series_per_page: int = args.series
        self.interval: int = args.interval
        self.seconds: int = args.rounds * args.interval
        self.figures: dict[str, float] = {}
        self.failures: list[str] = []

    def measure_idle(self) -> float:
        return statistics.median(self.cluster.idle_cores(IDLE_SECONDS) for _ in range(IDLE_LOOKS))

    def measure_load(self, way: str, idle_cores: float) -> None:
        """Watches the cluster while a load is running."""
        counted_at = time.monotonic()
        counters = read_counters(self.cluster)
        machine_idle = read_machine_idle_seconds()
        ingesters_cpu = self.cluster.cpu(*self.cluster.ingesters())
        cpu = self.cluster.cost(lambda: time.sleep(self.seconds), idle_cores)
        ingesters_cpu = self.cluster.cpu(*self.cluster.ingesters()) - ingesters_cpu
        samples_per_second = len(self.pages) * self.series_per_page / self.interval
        figures = {
            "**µs a sample, above idle**": cpu / self.seconds / samples_per_second * 1e6,
            "samples a second": samples_per_second,
            "millicores when idle": idle_cores * 1000,
            "millicores under load": (cpu / self.seconds + idle_cores) * 1000,
            "of those, the ingesters": ingesters_cpu / self.seconds * 1000,
            "free cores of the machine": (read_machine_idle_seconds() - machine_idle) / self.seconds,
        }
        counted_seconds = time.monotonic() - counted_at
        for title, count in read_counters(self.cluster).items():
            figures[f"{title} a second"] = (count - counters[title]) / counted_seconds
        figures["entries a second in a shard"] = figures["entries a second"] / self.size.shards
        self.figures |= {f"{way}: {title}": figure for title, figure in figures.items()}

    def measure_pushes(self, all_senders: Sequence[Sender]) -> None:
        senders = all_senders[: len(self.pages)]
        urls = self.cluster.ingester_write_urls()
        idle_cores = self.measure_idle()
        began = time.time()
        start = began + WARM_INTERVALS * self.interval
        with ThreadPoolExecutor(1) as background:
            load = background.submit(push_at_random, senders, urls, self.interval, start + self.seconds)
            time.sleep(start - time.time())
            self.measure_load("pushed", idle_cores)
        pushes = load.result()
        percentiles = statistics.quantiles(
            (push.latency * 1000 for push in pushes if push.due >= start), n=100, method="inclusive"
        )
        self.figures["a push's median latency, ms"] = percentiles[49]
        self.figures["its 99th percentile"] = percentiles[98]
        self.measure_query(idle_cores)

        # These are the series that the first ingester knows.
        sequential = push_in_sequence(senders[:: len(urls)], urls[0], SEQUENTIAL_SECONDS)
        self.figures["one sequential sender: requests a second"] = 1 / statistics.mean(push.latency for push in sequential)
        pushes += sequential
        if errors := [push.error for push in pushes if push.error]:
            self.failures.append(f"{len(errors)} pushes failed, the first with {errors[0]}")
        sent = len(pushes) * self.series_per_page
        stored = count_stored(self.cluster, self.pages, began - 1, time.time())
        if stored != sent:
            self.failures.append(f"{stored:,} of {sent:,} pushed samples are stored")

    def measure_query(self, idle_cores: float) -> None:
        leaders = sum(self.cluster.metric(name, "norn_ingester_shard_is_leader") > 0 for name in self.cluster.ingesters())
        milliseconds = self.cluster.cost(self.ask_small_queries, idle_cores) / QUERIES * 1000
        self.figures["a small query, processor ms"] = milliseconds
        self.figures["for each node that leads"] = milliseconds / leaders

    def ask_small_queries(self) -> None:
        for number in range(QUERIES):
            instance = self.pages[number % len(self.pages)].target_labels["instance"]
            if not self.cluster.ask("query", query=f'sum(rate(process_cpu_seconds_total{{instance="{instance}"}}[5m]))')[
                "result"
            ]:
                self.failures.append(f"a query found nothing of {instance}")

    def measure_scrapes(self) -> None:
        targets = Targets(self.cluster.lab, self.pages, self.interval)
        scrapers = [f"scraper-{number}" for number in range(self.size.nodes)]
        config = self.cluster.file("prometheus.yml", NO_SCRAPES)
        for name in scrapers:
            self.cluster.start(name, f"--config.prometheus-file={config}")
        self.cluster.wait_ready()
        idle_cores = self.measure_idle()
        self.cluster.file(config.name, targets.make_config())
        for pid in self.cluster.pids(*scrapers):
            os.kill(pid, signal.SIGHUP)
        self.cluster.wait("the first scrapes", lambda: min(targets.scrapes) >= WARM_INTERVALS)
        start = time.time()
        self.measure_load("scraped", idle_cores)
        check = targets.check(self.cluster, start, start + self.seconds)
        if not check.is_complete():
            self.failures.append(
                f"{check.scrapes_percent:.1f} % of the scrapes are stored, less {check.missing_samples:,} samples"
            )


def print_sizes(build: str, sizes: Sequence[Size], results: Sequence[Mapping[str, float]]) -> None:
    columns = []
    for number, figures in enumerate(results):
        columns.append((str(sizes[number]), figures))
        if number % 2:
            base = results[number - 1]
            columns.append(("ratio", {title: figure / base[title] for title, figure in figures.items() if base.get(title)}))
    print_columns(f"{build}: nodes x shards", [title for title, _ in columns], [figures for _, figures in columns])


def parse() -> argparse.Namespace:
    parser = parser_of(__doc__, "norn")
    sizes = [Size(3, 3), Size(12, 12), Size(3, 12), Size(3, 192)]
    parser.add_argument("sizes", nargs="*", type=parse_size, default=sizes, metavar="NODESxSHARDS")
    parser.add_argument("--before", type=os.path.abspath, help="a second build, which takes its turn at each size")
    parser.add_argument("--join-pushes", action="store_true", help="let pushes wait for one another")
    parser.add_argument("--only", choices=["pushed", "scraped"])
    parser.add_argument("--targets", type=int, default=25, help="for each node; when pushed, each is a sender")
    parser.add_argument("--series", type=parse_series, default=1000, help="of each target, and so of each push")
    parser.add_argument("--interval", type=int, default=5, help="seconds")
    parser.add_argument("--rounds", type=int, default=4, help="the intervals that are measured")
    return parser.parse_args()


def main() -> None:
    args = parse()
    pages = make_pages(make_pods(max(size.nodes for size in args.sizes) * args.targets, args.series, args.interval))
    senders = [] if args.only == "scraped" else [Sender(page) for page in pages]
    builds = {"norn": args.norn} | ({"before": args.before} if args.before else {})
    results: dict[str, list[dict[str, float]]] = {build: [] for build in builds}
    failures = []
    try:
        for size in args.sizes:
            for build, norn in builds.items():
                print(f"measuring {build} at {size}", file=sys.stderr)
                with Lab(args.port, poll_seconds=0.5) as lab:
                    measurement = Measurement(lab, norn, size, pages, args)
                    results[build].append(measurement.figures)
                    measurement.cluster.boot()
                    time.sleep(LEADERS_SECONDS)
                    if args.only != "scraped":
                        measurement.measure_pushes(senders)
                    if args.only != "pushed":
                        measurement.measure_scrapes()
                    failures += [f"{build} at {size}: {failure}" for failure in measurement.failures]
    finally:
        # A size that the machine cannot run must not cost the figures of the others.
        for build in builds:
            print_sizes(build, args.sizes, results[build])
        for failure in failures:
            print(failure, file=sys.stderr)
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
