#!/usr/bin/env python3
"""Brings a crowd to kube-prometheus's dashboard of the cluster, while a system scrapes and evaluates its rules.

    bench/crowd.py kube-prometheus/manifests [--scale 35] [--systems cluster prometheus --peers DIR]

Each system runs alone, with default blocks and an hour of history. It prints a row for nobody, for each number of viewers
with max_age, and for twenty without it, who first ask equal queries and then each their own.

The exit status is 1 if Norn missed an evaluation, failed a heartbeat or held an election.
bench/METHODS.md has the method. It needs the packages of bench/requirements.txt.
"""

import argparse
import dataclasses
import math
import multiprocessing
import signal
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.systems import System
from workload import suites
from workload.files import Files
from workload.grafana import REFRESH_SECONDS, GrafanaViewer, watch_together
from workload.kubernetes import kubernetes
from workload.monitors import Job, count_missed_evaluations, start_monitor
from workload.samples import HOUR, MINUTE, Data
from workload.store import LAYOUTS
from workload.suites import Query
from workload.targets import Targets, make_pages

SCRAPE_INTERVAL_SECONDS = 30
# Every target has been scraped by then, and the rules have made their series.
WARM_SECONDS = 60
# The history is encoded in parts of this length, which bounds this program's memory.
PART_MS = 20 * MINUTE
OPENING_SECONDS_MAX = 20
SHARING = {"max_age": "10s"}
FAULTS = ("missed evaluations", "failed heartbeats", "new terms")


class Crowd(NamedTuple):
    title: str
    viewers: int
    parameters: Mapping[str, str]
    has_equal_queries: bool = True

    def make_viewers(self, server: str, panels: Sequence[Query]) -> list[GrafanaViewer]:
        """They arrive within one refresh. A comment makes their queries new to the caches."""
        viewers = []
        for number in range(self.viewers):
            comment = f" # {self.title} {0 if self.has_equal_queries else number}"
            own = [dataclasses.replace(panel, expression=panel.expression + comment) for panel in panels]
            viewers.append(GrafanaViewer(server, own, self.parameters, number * REFRESH_SECONDS / self.viewers))
        return viewers


def start_with_history(lab: Lab, name: str, args: argparse.Namespace, files: Files) -> tuple[System, dict[str, str]]:
    """Returns a system and the dashboards' variables. Scrapes and rules begin after the history, which would else be late."""
    data = Data(round(time.time() * 1000) // MINUTE * MINUTE, args.scale)
    kubernetes(data, files)
    targets = Targets(lab, make_pages(data), SCRAPE_INTERVAL_SECONDS)
    system = start_monitor(lab, name, args, Job(Targets(lab, [], SCRAPE_INTERVAL_SECONDS)))
    for start in range(data.end - HOUR, data.end + 1, PART_MS):
        # The last part is the time that loading has taken.
        for _, request in data.hours(start, min(start + PART_MS, round(time.time() * 1000) // MINUTE * MINUTE)):
            system.write(request)
    system.file("prometheus.yml", Job(targets, files.groups).make_config(system))
    for process in system.running.values():
        process.send_signal(signal.SIGHUP)
    time.sleep(WARM_SECONDS)
    return system, data.variables


def read_counters(system: System) -> dict[str, float]:
    def add_up(name: str) -> float:
        return sum(system.metric(process, name) for process in system.running)

    return {
        "processor seconds": system.cpu(),
        "group seconds": add_up("prometheus_rule_group_duration_seconds_sum"),
        "groups": add_up("prometheus_rule_group_duration_seconds_count"),
        "missed evaluations": count_missed_evaluations(system),
        "failed heartbeats": sum(system.log(process).count("heartbeat failed") for process in system.running),
        "new terms": add_up("norn_ingester_shard_term"),
    }


def measure(system: System, crowd: Sequence[GrafanaViewer], node: GrafanaViewer, seconds: int) -> dict[str, float]:
    before = read_counters(system)
    end = time.time() + seconds
    # In this process, the viewers would also wait while a target's page is rendered.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        node, *crowd = process.submit(watch_together, [node, *crowd], seconds // REFRESH_SECONDS - 1).result()
    time.sleep(max(0, end - time.time()))
    grown = {name: value - before[name] for name, value in read_counters(system).items()}
    errors = [error for viewer in [node, *crowd] for error in viewer.errors]
    if errors:
        print(f"{system.name}, first failure: {errors[0]}", file=sys.stderr)
    openings = [viewer.opening_seconds() for viewer in crowd]
    return {
        f"saw all in {OPENING_SECONDS_MAX} s": sum(opening <= OPENING_SECONDS_MAX for opening in openings),
        "slowest opening, s": max(openings, default=0),
        "processor seconds": grown["processor seconds"],
        "mean rule group, s": grown["group seconds"] / grown["groups"] if grown["groups"] else math.inf,
        "a node's dashboard, s": statistics.median(node.refreshes),
        "failed requests": len(errors),
    } | {name: round(grown[name]) for name in FAULTS}


def report(system: System, args: argparse.Namespace, files: Files, variables: Mapping[str, str]) -> bool:
    """Prints a row for each crowd; returns whether none caused a fault."""
    crowds = [Crowd("nobody", 0, {}), *(Crowd(f"{count} with max_age", count, SHARING) for count in args.viewers)]
    crowds += [Crowd("20 without it", 20, {}), Crowd("20 with different queries", 20, {}, has_equal_queries=False)]
    panels = suites.panels(files, variables, "k8s-resources-cluster")
    rows = []
    for crowd in crowds:
        node = GrafanaViewer(system.url, suites.panels(files, variables, "nodes"), {}, REFRESH_SECONDS / 4)
        row = measure(system, crowd.make_viewers(system.url, panels), node, args.seconds)
        rows.append(row)
        row["viewers' processor seconds"] = row["processor seconds"] - rows[0]["processor seconds"]
        if len(rows) == 1:
            print_head(system.name, *row)
        print_row(crowd.title, *row.values())
    return not any(row[name] for row in rows for name in FAULTS)


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("manifests", help="that directory of kube-prometheus")
    parser.add_argument("--systems", nargs="+", choices=["prometheus", *LAYOUTS], default=["cluster"], help="by default cluster")
    parser.add_argument("--scale", type=float, default=5, help="multiplies 20 nodes and their 30,000 series")
    parser.add_argument("--viewers", type=int, nargs="+", default=[1, 20, 100], help="the crowds with max_age")
    parser.add_argument("--seconds", type=int, default=180, help="of each row; with 180, the same rules run in each")
    parser.set_defaults(scrapers=2, shards=3)
    args = parser.parse_args()
    if args.seconds < OPENING_SECONDS_MAX + REFRESH_SECONDS:
        parser.error(f"--seconds must be at least {OPENING_SECONDS_MAX + REFRESH_SECONDS}")
    files = Files([args.manifests])
    disturbed = []
    for name in args.systems:
        with Lab(args.port) as lab:
            system, variables = start_with_history(lab, name, args, files)
            if not report(system, args, files, variables) and name in LAYOUTS:
                disturbed.append(name)
    if disturbed:
        sys.exit(f"rules, heartbeats or leaders were disturbed in: {', '.join(disturbed)}")


if __name__ == "__main__":
    main()
