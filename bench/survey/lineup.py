"""Starts the systems of a group: the peers, and the selected layouts of each build of Norn."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from harness import client, systems
from harness.cluster import LocalCluster
from harness.systems import System
from workload.load import INDEX_DELAY_SECONDS
from workload.monitored import LABELS, Hub
from workload.store import BEFORE, RETENTION

from .results import is_peer
from .trial import TIMEOUT_SECONDS, Trial

OTHER_ROLES = ["gateway-0", "compactor-0", "ruler-0", "scraper-0", "scraper-1"]
PROMETHEUS_FEATURES = ["--enable-feature=native-histograms"]
# By default, VictoriaMetrics refuses the query with many selectors.
VICTORIA_LIMITS = ["-search.maxQueryLen=1MB"]


class Settings(NamedTuple):
    """What a group needs beyond the defaults."""

    peers: Sequence[str] = ("prometheus", "victoria")
    # Of prometheus.yml, for Prometheus and Norn.
    config: Mapping[str, Any] = {}
    # Further sections of it, for Norn alone.
    norn_config: Mapping[str, Any] = {}
    victoria_config: Mapping[str, Any] = systems.NO_SCRAPES
    # By role. A standalone gets them all.
    role_flags: Mapping[str, Sequence[str]] = {}
    has_hub: bool = False


class HubSystem(System):
    """A hub as its users see it. Its cost is that of its querier and of all processes behind it."""

    def __init__(self, cluster: LocalCluster) -> None:
        hub = Hub(cluster)
        super().__init__(cluster.lab, hub.querier.name)
        self.url = hub.querier.url
        self.parts = [hub.querier, hub.other, cluster]

    def pids(self, *names: str) -> list[int]:
        return [pid for part in self.parts for pid in part.pids()]


class Lineup(NamedTuple):
    # Those that store samples, peers first.
    stores: list[System]
    # Those that are timed, peers first.
    timed: list[System]


def for_each[T, R](items: Sequence[T], work: Callable[[T], R]) -> list[R]:
    """Works on all items at once."""
    with ThreadPoolExecutor(max(len(items), 1)) as threads:
        return list(threads.map(work, items))


def leave_out(everyone: Iterable[System], *names: str) -> list[System]:
    """Returns the systems without some peers or layouts, which lack a feature."""
    return [system for system in everyone if system.name.removesuffix(BEFORE) not in names]


def start_peer(trial: Trial, name: str, settings: Settings) -> System:
    if name == "victoria":
        return systems.victoria(trial.lab, trial.args.peers, *VICTORIA_LIMITS, config=settings.victoria_config)
    retention = f"--storage.tsdb.retention.time={RETENTION}"
    return systems.prometheus(trial.lab, trial.args.peers, retention, *PROMETHEUS_FEATURES, config=settings.config)


def start_norn(trial: Trial, name: str, settings: Settings) -> System:
    lab = trial.lab
    norn = trial.find_binary(name)
    config = {"scrape_configs": [], **settings.config, **settings.norn_config}
    if settings.has_hub:
        # A hub knows a cluster by this label. The generated series have it already, so answers stay equal.
        config["global"] = {"external_labels": LABELS}
    if name.startswith("standalone"):
        flags = [flag for own in settings.role_flags.values() for flag in own]
        flags += [f"--storage.tsdb.retention.time={RETENTION}", f"--grpc.listen-address={lab.address()}"]
        return systems.standalone(lab, norn, *flags, name=name, config=config)
    flag = f"--config.prometheus-file={lab.home / name}/prometheus.yml"
    cluster = LocalCluster(lab, norn, flag, name=name, storage={"retention_time": RETENTION})
    cluster.wait_seconds_max = TIMEOUT_SECONDS
    cluster.file("prometheus.yml", config)
    for role, own_flags in settings.role_flags.items():
        cluster.start(f"{role}-0", *own_flags)
    cluster.boot(*(process for process in OTHER_ROLES if process not in cluster.running))
    return cluster


def start_lineup(trial: Trial, settings: Settings) -> Lineup:
    layouts = trial.args.layouts
    has_hub = settings.has_hub and "hub" in layouts
    started = [layout for layout in ("standalone", "cluster") if layout in layouts or (layout == "cluster" and has_hub)]
    suffixes = ["", BEFORE] if trial.args.before else [""]
    names = [*settings.peers, *(layout + suffix for layout in started for suffix in suffixes)]
    stores = for_each(names, lambda name: (start_peer if is_peer(name) else start_norn)(trial, name, settings))
    for system in stores:
        system.wait_seconds_max = TIMEOUT_SECONDS
    hubs = for_each([system for system in stores if has_hub and isinstance(system, LocalCluster)], HubSystem)
    timed = [system for system in stores if is_peer(system.name) or system.name.removesuffix(BEFORE) in layouts]
    return Lineup(stores, [*timed, *hubs])


def write_to_all(everyone: Sequence[System], request: bytes) -> None:
    for_each(everyone, lambda system: system.write(request))


def flush_victoria(everyone: Iterable[System]) -> None:
    """Makes VictoriaMetrics show all that it was sent."""
    for system in everyone:
        if system.name == "victoria":
            client.get(f"{system.url}/internal/force_flush")
            time.sleep(INDEX_DELAY_SECONDS)


def wait_for_number(system: System, query: str, expected: float, **parameters: object) -> None:
    system.wait(f"{query} to be {expected}", lambda: system.number(query, nocache=1, **parameters) == expected)
