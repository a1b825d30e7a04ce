#!/usr/bin/env python3
"""Brings a crowd to kube-prometheus's dashboard of the cluster, while a system scrapes and evaluates its rules.

    bench/crowd.py kube-prometheus/manifests [--scale 35] [--systems cluster prometheus --peers DIR]
    bench/crowd.py kube-prometheus/manifests --incident [--systems cluster prometheus victoria --peers DIR]

Each system runs alone, with default blocks and an hour of history. It prints a row for nobody, for each number of viewers
with max_age, and for twenty without it, who first ask equal queries and then each their own. A cluster also gets twenty
through a hub, first while the hub's other cluster is there and then while it is away.

In an incident, the system has 10,000 pods and three hours of history, and ten people open different heavy dashboards at once.

The exit status is 1 if Norn missed an evaluation, failed a probe or a heartbeat, held an election, or passed the chart's memory
limits, or if a panel of the incident was not whole.
bench/METHODS.md has the method. It needs the packages of bench/requirements.txt.
"""

import argparse
import dataclasses
import math
import multiprocessing
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from workload import incident, suites
from workload.chart import report_memory
from workload.files import Files
from workload.grafana import REFRESH_SECONDS, GrafanaViewer, watch_together
from workload.kubernetes import kubernetes
from workload.monitored import (
    FAULTS,
    PROBE_PAUSE_SECONDS,
    SCRAPE_INTERVAL_SECONDS,
    Hub,
    Subject,
    probe,
    read_minute_ms,
    start_empty,
    start_monitoring,
    write_history,
)
from workload.samples import HOUR, Data
from workload.store import LAYOUTS
from workload.suites import Query
from workload.targets import Targets, make_pages

# Every target has been scraped by then, and the rules have made their series.
WARM_SECONDS = 60
OPENING_SECONDS_MAX = 20
SHARING = {"max_age": "10s"}
# As in the charts' data sources.
HUB_SHARING = SHARING | {"partial_response": "true", "timeout": "55s"}
KINDS = ["max_age", "exact", "hub"]
# That is 10,000 pods.
INCIDENT_SCALE = 27.2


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


def keep_probing(urls: Sequence[str], seconds: float) -> list[str]:
    """Returns the failures."""
    failures = []
    end = time.time() + seconds
    while time.time() + PROBE_PAUSE_SECONDS < end:
        time.sleep(PROBE_PAUSE_SECONDS)
        failures += probe(urls)
    return failures


def start_with_history(lab: Lab, name: str, args: argparse.Namespace, files: Files) -> Subject:
    data = Data(read_minute_ms(), args.scale)
    kubernetes(data, files)
    targets = Targets(lab, make_pages(data), SCRAPE_INTERVAL_SECONDS)
    system = start_empty(lab, name, args)
    has_hub = args.incident or "hub" in args.crowds
    hub = Hub(system) if has_hub and isinstance(system, LocalCluster) else None
    if args.incident:
        incident.add_rule_results(data)
    write_history(system, data, incident.RANGE_SECONDS * 1000 if args.incident else HOUR)
    start_monitoring(system, args.peers, targets, files.groups)
    time.sleep(WARM_SECONDS)
    return Subject(system, hub, data.variables)


def measure(subject: Subject, crowd: Sequence[GrafanaViewer], node: GrafanaViewer, seconds: int) -> dict[str, float]:
    before = subject.read_counters()
    end = time.time() + seconds
    # In this process, the viewers and probes would also wait while a target's page is rendered.
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as processes:
        probing = processes.submit(keep_probing, subject.list_probed_urls(), seconds - PROBE_PAUSE_SECONDS)
        node, *crowd = processes.submit(watch_together, [node, *crowd], seconds // REFRESH_SECONDS - 1).result()
        failed_probes = probing.result()
    time.sleep(max(0, end - time.time()))
    grown = {name: value - before[name] for name, value in subject.read_counters().items()}
    grown["failed probes"] = len(failed_probes)
    errors = [error for viewer in [node, *crowd] for error in viewer.errors]
    for failure in errors[:1] + failed_probes[:1]:
        print(f"{subject.system.name}, first failure: {failure}", file=sys.stderr)
    openings = [viewer.opening_seconds() for viewer in crowd]
    return {
        f"saw all in {OPENING_SECONDS_MAX} s": sum(opening <= OPENING_SECONDS_MAX for opening in openings),
        "slowest opening, s": max(openings, default=0),
        "processor seconds": grown["processor seconds"],
        "mean rule group, s": grown["group seconds"] / grown["groups"] if grown["groups"] else math.inf,
        "a node's dashboard, s": statistics.median(node.refreshes),
        "failed requests": len(errors),
    } | {name: round(grown[name]) for name in FAULTS}


def report(subject: Subject, args: argparse.Namespace, files: Files) -> bool:
    """Prints a row for each crowd; returns whether none caused a fault."""
    system, hub, variables = subject
    panels = suites.panels(files, variables, "k8s-resources-cluster")
    rows: list[dict[str, float]] = []

    def add_row(crowd: Crowd, server: str, panels: Sequence[Query], basis: float | None = None) -> float:
        """Returns the viewers' processor seconds, and prints them also as a multiple of `basis`."""
        node = GrafanaViewer(system.url, suites.panels(files, variables, "nodes"), {}, REFRESH_SECONDS / 4)
        row = measure(subject, crowd.make_viewers(server, panels), node, args.seconds)
        rows.append(row)
        used = row["processor seconds"] - rows[0]["processor seconds"]
        if len(rows) == 1:
            print_head(system.name, *row, "viewers' processor seconds", "against the first row of its kind")
        print_row(crowd.title, *row.values(), used, used / basis if basis else "")
        return used

    add_row(Crowd("nobody", 0, {}), system.url, panels)
    if "max_age" in args.crowds:
        first, *others = (Crowd(f"{count} with max_age", count, SHARING) for count in args.viewers)
        basis = add_row(first, system.url, panels)
        for crowd in others:
            add_row(crowd, system.url, panels, basis)
    if "exact" in args.crowds:
        add_row(Crowd("20 without it", 20, {}), system.url, panels)
        add_row(Crowd("20 with different queries", 20, {}, has_equal_queries=False), system.url, panels)
    if hub:
        # A panel that names one cluster does not miss the other.
        panels = [
            dataclasses.replace(one, expression=one.expression.replace('cluster="prod"', 'cluster=~".+"')) for one in panels
        ]
        hub.querier.wait("complete answers", lambda: not hub.is_partial(panels[0]))
        basis = add_row(Crowd("20 through a hub", 20, HUB_SHARING), hub.querier.url, panels)
        hub.other.stop()
        hub.querier.wait("partial answers", lambda: hub.is_partial(panels[0]))
        add_row(Crowd("20 while a cluster is away", 20, HUB_SHARING), hub.querier.url, panels, basis)
    return not any(row[name] for row in rows for name in FAULTS)


def report_incident(subject: Subject, _: argparse.Namespace, files: Files) -> bool:
    """Prints the rounds of an incident; returns whether all panels were whole, and nothing was disturbed."""
    # Most rules run once in this time, like the scrapes.
    background_cores = subject.system.idle_cores(SCRAPE_INTERVAL_SECONDS)
    print(f"\n{subject.system.name} takes {background_cores:.2f} cores for scrapes and rules")
    panels = incident.list_panels(files, subject.variables, incident.DASHBOARDS)
    # The peers get their default timeout of two minutes, which is longer.
    rounds = incident.run_rounds(subject, panels, HUB_SHARING if subject.system.name in LAYOUTS else {})
    is_right = incident.report_rounds(subject.system.name, rounds, background_cores)
    print(f"\nthe peaks of its processes add up to {subject.system.megabytes('VmHWM'):,.0f} MB")
    return is_right


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("manifests", help="that directory of kube-prometheus")
    names = ["prometheus", "victoria", *LAYOUTS]
    parser.add_argument("--systems", nargs="+", choices=names, default=["cluster"], help="by default cluster")
    parser.add_argument("--incident", action="store_true", help="ten people open different heavy dashboards")
    parser.add_argument(
        "--scale", type=float, help="multiplies 20 nodes and their 30,000 series; 5, or 10,000 pods in an incident"
    )
    parser.add_argument("--crowds", nargs="+", choices=KINDS, default=KINDS, help="the kinds of rows; by default all")
    parser.add_argument("--viewers", type=int, nargs="+", default=[1, 20, 100], help="the crowds with max_age")
    parser.add_argument("--seconds", type=int, default=180, help="of each row; with 180, the same rules run in each")
    parser.set_defaults(scrapers=2, shards=None)
    args = parser.parse_args()
    if args.seconds < OPENING_SECONDS_MAX + REFRESH_SECONDS:
        parser.error(f"--seconds must be at least {OPENING_SECONDS_MAX + REFRESH_SECONDS}")
    args.scale = args.scale or (INCIDENT_SCALE if args.incident else 5)
    files = Files([args.manifests])
    disturbed = []
    for name in args.systems:
        with Lab(args.port) as lab:
            subject = start_with_history(lab, name, args, files)
            is_right = (report_incident if args.incident else report)(subject, args, files)
            if not (report_memory(subject.list_systems()) and is_right) and name in LAYOUTS:
                disturbed.append(name)
    if disturbed:
        sys.exit(
            f"panels, rules, probes, heartbeats or leaders were disturbed, or memory was exceeded, in: {', '.join(disturbed)}"
        )


if __name__ == "__main__":
    main()
