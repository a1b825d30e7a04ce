"""Systems that scrape targets and evaluate rules themselves, and the rows in which they are compared."""

import argparse
import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from harness import systems
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import System

from .chart import read_memory_limits
from .load import RULE_INTERVAL_SECONDS
from .measure import Table
from .samples import HOUR
from .store import BEFORE, LAYOUTS
from .targets import Targets


class Job(NamedTuple):
    targets: Targets
    rule_groups: Sequence[object] = ()
    window_ms: int = 2 * HOUR
    external_labels: Mapping[str, str] = {}

    def make_config(self, system: System) -> dict[str, object]:
        """Writes a system's rules.yml, and returns its prometheus.yml."""
        rule_files = [str(system.file("rules.yml", {"groups": self.rule_groups}))]
        settings = {"evaluation_interval": f"{RULE_INTERVAL_SECONDS}s", "external_labels": dict(self.external_labels)}
        return self.targets.make_config() | {"global": settings, "rule_files": rule_files}


def add_system_flags(parser: argparse.ArgumentParser, default: list[str]) -> None:
    choices = ["prometheus", "victoria", *LAYOUTS]
    parser.add_argument("--systems", nargs="+", choices=choices, default=default, help=f"by default {' '.join(default)}")
    parser.add_argument("--before", type=os.path.abspath, help=f"a second build, whose systems have the suffix {BEFORE}")
    parser.add_argument("--scrapers", type=int, default=2, help="of a cluster")
    parser.add_argument("--shards", type=int, help="with which a cluster starts; by default as many as the binary chooses")


def start_monitors(lab: Lab, args: argparse.Namespace, job: Job) -> list[System]:
    earlier = [name + BEFORE for name in args.systems if args.before and name in LAYOUTS]
    return [start_monitor(lab, name, args, job) for name in args.systems + earlier]


def start_monitor(lab: Lab, name: str, args: argparse.Namespace, job: Job) -> System:
    config = job.make_config(System(lab, name))
    norn = args.before if name.endswith(BEFORE) else args.norn
    window = f"{job.window_ms}ms"
    limits = read_memory_limits()
    match name.removesuffix(BEFORE):
        case "prometheus":
            return systems.prometheus(lab, args.peers, f"--storage.tsdb.min-block-duration={window}", config=config)
        case "victoria":
            return start_victoria_agents(systems.victoria(lab, args.peers, *systems.VICTORIA_QUEUE), args.peers, job)
        case "standalone":
            flag = f"--storage.block-duration={window}"
            return systems.standalone(lab, norn, flag, name=name, config=config, memory_limit=limits["standalone"])
    flag = f"--config.prometheus-file={lab.home / name}/prometheus.yml"
    settings = {"shards": args.shards} if args.shards else {}
    cluster = LocalCluster(lab, norn, flag, name=name, cluster=settings, storage={"block_duration": window})
    cluster.memory_limits = limits
    cluster.file("prometheus.yml", config)
    cluster.boot("gateway-0", "compactor-0", "ruler-0", *(f"scraper-{number}" for number in range(args.scrapers)))
    return cluster


def start_victoria_agents(system: System, peers: str, job: Job) -> System:
    """Adds vmagent to a VictoriaMetrics, and vmalert if there are rules."""
    flags = {
        "vmagent": [
            f"-promscrape.config={system.file('vmagent.yml', job.targets.make_config())}",
            "-promscrape.maxScrapeSize=256MB",
            f"-remoteWrite.url={system.write_urls[0]}",
            f"-remoteWrite.tmpDataPath={system.home}/queue",
        ]
    }
    if job.rule_groups:
        urls = [f"-{purpose}.url={system.url}" for purpose in ("datasource", "remoteWrite", "remoteRead")]
        rules = [f"-rule={system.home}/rules.yml", f"-evaluationInterval={RULE_INTERVAL_SECONDS}s"]
        flags["vmalert"] = [*rules, "-notifier.blackhole", *urls]
    for program, own_flags in flags.items():
        address = system.lab.address()
        system.serve(program, address, [f"{peers}/{program}", f"-httpListenAddr={address}", *own_flags])
    system.wait_ready()
    return system


def count_missed_evaluations(system: System) -> int:
    name = "vmalert_iteration_missed_total" if system.name == "victoria" else "prometheus_rule_group_iterations_missed_total"
    # Norn counts the evaluations during which a group had no ruler only in the second metric. Others may be in both.
    counts = [
        sum(system.metric(process, one) for process in system.running) for one in (name, "norn_ruler_recordings_missed_total")
    ]
    return round(max(counts))


def report_scrapes(table: Table, monitors: Sequence[System], targets: Targets, start: float, end: float) -> bool:
    """Prints what each system has stored of a period; returns whether all have everything."""
    checks = {system.name: targets.check(system, start, end) for system in monitors}
    table.notes("% of the scrapes that were due", {name: check.scrapes_percent for name, check in checks.items()})
    table.notes("missing samples", {name: check.missing_samples for name, check in checks.items()})
    return all(check.is_complete() for check in checks.values())
