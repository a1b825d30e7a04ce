"""A system that has a history of a Kubernetes cluster and goes on monitoring it, with a hub in front."""

import argparse
import json
import signal
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from harness import client, systems
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import System

from .monitors import Job, count_missed_evaluations, start_monitor, start_victoria_agents
from .samples import HOUR, MINUTE, Data
from .store import BEFORE
from .suites import Query
from .targets import Targets

SCRAPE_INTERVAL_SECONDS = 30
# The history is encoded in parts of this length, which bounds this program's memory.
# It must be less than half a window, since Prometheus refuses samples that are further behind its newest.
PART_MS = 20 * MINUTE
LABELS = {"cluster": "prod"}
# Kubernetes asks less often, but a short stall should not go unnoticed. The timeout is the shorter one of the chart.
PROBE_PAUSE_SECONDS = 2
PROBE_TIMEOUT_SECONDS = 3
FAULTS = ("missed evaluations", "failed probes", "failed heartbeats", "new terms")


class Hub:
    """A hub over a cluster and an empty second one, which can go away."""

    def __init__(self, cluster: LocalCluster, *flags: str) -> None:
        """Both queriers get the flags."""
        lab = cluster.lab
        # The hubs of two builds need directories of their own.
        suffix = BEFORE if cluster.name.endswith(BEFORE) else ""
        addresses = {"prod": lab.address(), "other": lab.address()}
        cluster.sections["global"] = {"listen_address": addresses["prod"]}
        cluster.stop("querier-0", how=signal.SIGTERM)
        cluster.start("querier-0", *flags)
        cluster.wait_ready()
        config = {
            "global": {"external_labels": {"cluster": "other"}},
            "scrape_configs": [],
            "norn": {"global": {"listen_address": addresses["other"]}},
        }
        self.other = systems.standalone(lab, cluster.norn, name=f"other{suffix}", config=config)
        self.querier = System(lab, f"hub{suffix}")
        self.querier.memory_limits = {"server": cluster.memory_limits.get("querier", 0)}
        entries = [{"name": name, "addresses": [address]} for name, address in addresses.items()]
        file = self.querier.file("norn.yml", {"norn": {"global": {"clusters": entries}}})
        address = lab.address()
        command = [cluster.norn, "querier", f"--config.file={file}", f"--web.listen-address={address}", *flags]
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

    def list_systems(self) -> list[System]:
        return [self.system, self.hub.querier] if self.hub else [self.system]

    def list_probed_urls(self) -> list[str]:
        return [url for system in self.list_systems() for url in system.urls.values()]

    def read_counters(self) -> dict[str, float]:
        system = self.system

        def add_up(name: str) -> float:
            return sum(system.metric(process, name) for process in system.running)

        return {
            "processor seconds": system.cpu() + (self.hub.cpu() if self.hub else 0),
            "group seconds": add_up("prometheus_rule_group_duration_seconds_sum"),
            "groups": add_up("prometheus_rule_group_duration_seconds_count"),
            "missed evaluations": count_missed_evaluations(system),
            "failed heartbeats": sum(system.log(process).count("heartbeat failed") for process in system.running),
            "new terms": add_up("norn_ingester_shard_term"),
        }


def read_minute_ms() -> int:
    return round(time.time() * 1000) // MINUTE * MINUTE


def start_empty(lab: Lab, name: str, args: argparse.Namespace, window_ms: int = 2 * HOUR) -> System:
    """Starts a system without targets and rules. Those begin after the history, which would else be late."""
    if name == "victoria":
        return systems.victoria(lab, args.peers, *systems.VICTORIA_QUEUE)
    return start_monitor(lab, name, args, Job(Targets(lab, [], SCRAPE_INTERVAL_SECONDS), (), window_ms, LABELS))


def write_history(system: System, data: Data, length_ms: int) -> None:
    write_histories([system], data, length_ms)


def write_histories(everyone: Sequence[System], data: Data, length_ms: int) -> None:
    """Gives several systems the same samples, which are encoded only once."""
    with ThreadPoolExecutor(len(everyone)) as threads:
        for start in range(data.end - length_ms, data.end + 1, PART_MS):
            # The last part is the time that loading has taken.
            for _, request in data.hours(start, min(start + PART_MS, read_minute_ms())):
                for writing in [threads.submit(system.write, request) for system in everyone]:
                    writing.result()


def start_monitoring(system: System, peers: str, targets: Targets, rule_groups: Sequence[object]) -> None:
    job = Job(targets, rule_groups, external_labels=LABELS)
    config = job.make_config(system)
    if system.name == "victoria":
        start_victoria_agents(system, peers, job)
        return
    system.file("prometheus.yml", config)
    for process in system.running.values():
        process.send_signal(signal.SIGHUP)


def probe(urls: Sequence[str]) -> list[str]:
    """Probes processes as Kubernetes does, each on a new connection. Returns the failures."""
    failures = []
    for url in (f"{url}/-/{path}" for url in urls for path in ("ready", "healthy")):
        try:
            client.get(url, headers=client.NO_KEEP_ALIVE, timeout=PROBE_TIMEOUT_SECONDS)
        except OSError as error:
            failures.append(f"{url}: {error}")
    return failures
