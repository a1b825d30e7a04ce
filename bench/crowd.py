#!/usr/bin/env python3
"""Brings a crowd to kube-prometheus's dashboard of the cluster, while a system scrapes and evaluates its rules.

    bench/crowd.py kube-prometheus/manifests [--scale 35] [--systems cluster prometheus --peers DIR]

Each system runs alone, with default blocks and an hour of history. It prints a row for nobody, for each number of viewers
with max_age, and for twenty without it, who first ask equal queries and then each their own. A cluster also gets twenty
through a hub, first while the hub's other cluster is there and then while it is away.

The exit status is 1 if Norn missed an evaluation, failed a probe or a heartbeat, or held an election.
bench/METHODS.md has the method. It needs the packages of bench/requirements.txt.
"""

import argparse
import dataclasses
import json
import math
import multiprocessing
import signal
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

from harness import client, systems
from harness.cluster import LocalCluster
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
# As in the charts' data sources.
HUB_SHARING = SHARING | {"partial_response": "true"}
KINDS = ["max_age", "exact", "hub"]
LABELS = {"cluster": "prod"}
# Kubernetes asks less often, but a short stall should not go unnoticed. The timeout is the shorter one of the chart.
PROBE_PAUSE_SECONDS = 2
PROBE_TIMEOUT_SECONDS = 3
FAULTS = ("missed evaluations", "failed probes", "failed heartbeats", "new terms")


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


class Hub:
    """A hub over a cluster and an empty second one, which can go away."""

    def __init__(self, cluster: LocalCluster) -> None:
        lab = cluster.lab
        addresses = {"prod": lab.address(), "other": lab.address()}
        cluster.sections["global"] = {"listen_address": addresses["prod"]}
        cluster.stop("querier-0", how=signal.SIGTERM)
        cluster.start("querier-0")
        cluster.wait_ready()
        config = {
            "global": {"external_labels": {"cluster": "other"}},
            "scrape_configs": [],
            "norn": {"global": {"listen_address": addresses["other"]}},
        }
        self.other = systems.standalone(lab, cluster.norn, name="other", config=config)
        self.querier = System(lab, "hub")
        entries = [{"name": name, "addresses": [address]} for name, address in addresses.items()]
        file = self.querier.file("norn.yml", {"norn": {"global": {"clusters": entries}}})
        address = lab.address()
        command = [cluster.norn, "querier", f"--config.file={file}", f"--web.listen-address={address}"]
        systems.single_server(self.querier, address, command)

    def cpu(self) -> float:
        return self.querier.cpu() + self.other.cpu()

    def is_partial(self, panel: Query) -> bool:
        answer = json.loads(client.get(panel.url(self.querier.url, round(time.time(), 3), {}) + "&partial_response=true"))
        return any("partial result" in warning for warning in answer.get("warnings", []))


class Subject(NamedTuple):
    """What is measured. The hub runs during all rows, so that the row for nobody includes its idle cost."""

    system: System
    hub: Hub | None
    # What a user has chosen in the dashboards.
    variables: Mapping[str, str]


def start_with_history(lab: Lab, name: str, args: argparse.Namespace, files: Files) -> Subject:
    """Scrapes and rules begin after the history, which would else be late."""
    data = Data(round(time.time() * 1000) // MINUTE * MINUTE, args.scale)
    kubernetes(data, files)
    targets = Targets(lab, make_pages(data), SCRAPE_INTERVAL_SECONDS)
    system = start_monitor(lab, name, args, Job(Targets(lab, [], SCRAPE_INTERVAL_SECONDS), external_labels=LABELS))
    hub = Hub(system) if "hub" in args.crowds and isinstance(system, LocalCluster) else None
    for start in range(data.end - HOUR, data.end + 1, PART_MS):
        # The last part is the time that loading has taken.
        for _, request in data.hours(start, min(start + PART_MS, round(time.time() * 1000) // MINUTE * MINUTE)):
            system.write(request)
    system.file("prometheus.yml", Job(targets, files.groups, external_labels=LABELS).make_config(system))
    for process in system.running.values():
        process.send_signal(signal.SIGHUP)
    time.sleep(WARM_SECONDS)
    return Subject(system, hub, data.variables)


def probe(urls: Sequence[str], seconds: float) -> list[str]:
    """Probes processes as Kubernetes does, each time on a new connection. Returns the failures."""
    failures = []
    end = time.time() + seconds
    while time.time() + PROBE_PAUSE_SECONDS < end:
        time.sleep(PROBE_PAUSE_SECONDS)
        for url in (f"{url}/-/{path}" for url in urls for path in ("ready", "healthy")):
            try:
                client.get(url, headers=client.NO_KEEP_ALIVE, timeout=PROBE_TIMEOUT_SECONDS)
            except OSError as error:
                failures.append(f"{url}: {error}")
    return failures


def read_counters(subject: Subject) -> dict[str, float]:
    system, hub, _ = subject

    def add_up(name: str) -> float:
        return sum(system.metric(process, name) for process in system.running)

    return {
        "processor seconds": system.cpu() + (hub.cpu() if hub else 0),
        "group seconds": add_up("prometheus_rule_group_duration_seconds_sum"),
        "groups": add_up("prometheus_rule_group_duration_seconds_count"),
        "missed evaluations": count_missed_evaluations(system),
        "failed heartbeats": sum(system.log(process).count("heartbeat failed") for process in system.running),
        "new terms": add_up("norn_ingester_shard_term"),
    }


def measure(subject: Subject, crowd: Sequence[GrafanaViewer], node: GrafanaViewer, seconds: int) -> dict[str, float]:
    system, hub, _ = subject
    probed = [*system.urls.values(), *([hub.querier.url] if hub else [])]
    before = read_counters(subject)
    end = time.time() + seconds
    # In this process, the viewers and probes would also wait while a target's page is rendered.
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as processes:
        probing = processes.submit(probe, probed, seconds - PROBE_PAUSE_SECONDS)
        node, *crowd = processes.submit(watch_together, [node, *crowd], seconds // REFRESH_SECONDS - 1).result()
        failed_probes = probing.result()
    time.sleep(max(0, end - time.time()))
    grown = {name: value - before[name] for name, value in read_counters(subject).items()}
    grown["failed probes"] = len(failed_probes)
    errors = [error for viewer in [node, *crowd] for error in viewer.errors]
    for failure in errors[:1] + failed_probes[:1]:
        print(f"{system.name}, first failure: {failure}", file=sys.stderr)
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


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("manifests", help="that directory of kube-prometheus")
    parser.add_argument("--systems", nargs="+", choices=["prometheus", *LAYOUTS], default=["cluster"], help="by default cluster")
    parser.add_argument("--scale", type=float, default=5, help="multiplies 20 nodes and their 30,000 series")
    parser.add_argument("--crowds", nargs="+", choices=KINDS, default=KINDS, help="the kinds of rows; by default all")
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
            if not report(start_with_history(lab, name, args, files), args, files) and name in LAYOUTS:
                disturbed.append(name)
    if disturbed:
        sys.exit(f"rules, probes, heartbeats or leaders were disturbed in: {', '.join(disturbed)}")


if __name__ == "__main__":
    main()
