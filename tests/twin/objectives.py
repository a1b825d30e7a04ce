"""Restarts and kills rulers whose groups all record the same names, as Sloth and Pyrra write them; tests/README.md says how.

usage: PYTHONPATH=bench:tests python3 -m twin.objectives NORN PROMETHEUS [--seed N] [--seeds COUNT] [--objectives COUNT]
"""

import argparse
import hashlib
import json
import math
import signal
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import Any

from harness import client
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import prometheus, standalone
from workload.objectives import ALERT_LIMITS, SERIES_PER_OBJECTIVE, make_groups

from .seeds import run_seeds
from .setup import CATCH_UP_FLAG, record
from .twins import QUERIER, RULERS, Mismatch, wait_until_none
from .world import World, series_name

TENANTS = ("shop", "pay")
PLATFORM = "platform"
RECORDED = '{__name__=~"slo:.*"}'
OWN_RECORDED = '{__name__=~"slo:.*", cluster="norn"}'
# A rule may see a scrape in one shard before the other has it, and then extrapolates two rates a little differently.
# The ratios of two services are several times further apart.
TOLERANCE = 0.005


def authorize(name: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {name}"}


class Services(World):
    """Each service has a ratio of errors of its own that never changes, so every recorded series is constant."""

    def __init__(self, objectives: list[tuple[int, str]]) -> None:
        self.objectives = objectives
        super().__init__()

    def page(self, twin: str, job: str, pod: str) -> str:
        seconds = int(time.time())
        return "".join(
            f'requests{{slo_id="s{number}",namespace="{namespace}",code="{code}"}} {seconds * rate}\n'
            for position, (number, namespace) in enumerate(self.objectives)
            for code, rate in ((200, 16), (500, 1 + position))
        )


class ClusterWithTenants(LocalCluster):
    def config(self, name: str) -> Path:
        grants = [
            {
                "name": owner,
                "token_sha256": hashlib.sha256(owner.encode()).hexdigest(),
                "tenants": "all" if owner == PLATFORM else [owner],
                "may": ["read", "rules"],
            }
            for owner in (PLATFORM, *TENANTS)
        ]
        if not self.running:
            self.file("access.yml", {"grants": grants})
            (self.home / "cluster.key").write_text("0123456789abcdef")
        sections = json.loads(super().config(name).read_text())["norn"]
        sections["cluster"]["key_file"] = "cluster.key"
        return self.file(f"{name}.yml", {"norn": sections | {"access_file": "access.yml"}})

    def ask(self, path: str, **parameters: object) -> Any:
        return json.loads(client.get(client.api_url(self.url, path, **parameters), headers=authorize(PLATFORM)))["data"]


class Objectives:
    """A hub with two rulers and two tenants, another cluster that records the same names, and an undisturbed Prometheus."""

    def __init__(self, lab: Lab, options: argparse.Namespace, ruler_flags: list[str]) -> None:
        self.interval: int = options.interval
        self.ruler_flags = ruler_flags
        platform = [(number, PLATFORM) for number in range(options.objectives)]
        self.world = Services([*platform, *((0, tenant) for tenant in TENANTS)])
        address = lab.address()
        self.norn = ClusterWithTenants(lab, options.norn, name="norn", ingesters=1, cluster={"shards": 2})
        clusters = [{"name": "remote", "addresses": [address]}]
        self.norn.sections["global"] = {"listen_address": lab.address(), "allow_unauthenticated": True, "clusters": clusters}
        remote = self.configure("remote", make_groups(0, PLATFORM)) | {"norn": {"global": {"listen_address": address}}}
        standalone(lab, options.norn, name="remote", config=remote)

        # The group that records a name also adds it up over both clusters.
        first = f'slo:errors:rate5m{{slo_id="s0",namespace="{PLATFORM}"'
        ours = [group for objective in platform for group in make_groups(*objective)]
        ours[1]["rules"].append(record("slo:fleet", f'sum({first},cluster=~"norn|remote"}})'))
        theirs = [group for objective in self.world.objectives for group in make_groups(*objective)]
        theirs[1]["rules"].append(record("slo:fleet", f"2 * sum({first}}})"))
        self.twin = prometheus(lab, str(Path(options.prometheus).parent), config=self.configure("prometheus", theirs))
        self.norn.flags = (f"--config.prometheus-file={self.norn.file('prometheus.yml', self.configure('norn', ours))}",)
        self.start_hub()

    def configure(self, name: str, groups: list[Any]) -> dict[str, Any]:
        targets = {"static_configs": [{"targets": [self.world.address]}]}
        intervals = {"evaluation_interval": f"{self.interval}s", "scrape_interval": f"{self.interval // 2}s"}
        return {
            "global": intervals | {"external_labels": {"cluster": name}},
            "scrape_configs": [{"job_name": "api", "metrics_path": "/page/api/0/0", "params": {"twin": [name]}, **targets}],
            "rule_files": [str(self.norn.file(f"{name}-rules.yml", {"groups": groups}))],
            "alerting": {"alertmanagers": [] if name == "remote" else [{"path_prefix": f"/{name}", **targets}]},
        }

    def start_hub(self) -> None:
        self.norn.headers = authorize(PLATFORM)
        for name in "ingester-0", "scraper-0", "gateway-0":
            self.norn.start(name)
        self.norn.start(QUERIER, "--web.enable-ruler-api")
        self.norn.url = self.norn.urls[QUERIER]
        for name in RULERS:
            self.start_ruler(name)
        for tenant in TENANTS:
            for group in make_groups(0, None):
                self.upload(tenant, group)

    def upload(self, tenant: str, group: Any) -> None:
        url = f"{self.norn.url}/prometheus/config/v1/rules/objectives"
        self.norn.wait("an upload", lambda: client.get(url, json.dumps(group).encode(), authorize(tenant)))

    def start_ruler(self, name: str) -> None:
        self.norn.start(name, *self.ruler_flags)
        self.norn.wait_ready()

    def count_series(self) -> int:
        return SERIES_PER_OBJECTIVE * len(self.world.objectives) + 1

    def read_results(self, start: int) -> dict[str, list[tuple[float, str]]]:
        end = int(time.time()) + 1
        result = self.norn.ask("query", query=f"{OWN_RECORDED}[{end - start}s]", time=end)["result"]
        return {series_name(series["metric"]): series["values"] for series in result}

    def wait_for_results(self) -> None:
        """Waits until every series has a new result."""
        start = int(time.time())
        wait_until_none(lambda: ["a series has no new result"] * (self.count_series() - len(self.read_results(start))), 5)

    def find_differences(self, start: int) -> Iterator[str]:
        truth = {series_name(one["metric"]): float(one["value"][1]) for one in self.twin.ask("query", query=RECORDED)["result"]}
        for name, samples in self.read_results(start).items():
            if any(not math.isclose(float(value), truth.get(name, math.nan), rel_tol=TOLERANCE) for _, value in samples):
                yield f"{name} has {samples}, but Prometheus has {truth.get(name)}"
        # Staleness markers show only in a graph.
        graph = self.norn.ask("query_range", query=f"count({OWN_RECORDED})", start=start, end=time.time(), step=1)
        counts = {int(count) for series in graph["result"] for _, count in series["values"]}
        if counts != {self.count_series()}:
            yield f"there were {sorted(counts)} series instead of {self.count_series()}"
        ours, theirs = self.world.received("norn"), self.world.received("prometheus")
        if len(theirs) != len(ALERT_LIMITS) * len(self.world.objectives):
            yield f"Prometheus has sent {len(theirs)} alerts"
        for name in {*ours, *theirs}:
            if not ours.get(name) == theirs.get(name) == ["firing"]:
                yield f"{name} was sent as {ours.get(name)}, and by Prometheus as {theirs.get(name)}"

    def find_holes(self, start: int, metric: str = "slo:") -> Iterator[str]:
        for name, samples in self.read_results(start).items():
            for (before, _), (after, _) in pairwise(samples if metric in name else []):
                if round(after - before) != self.interval:
                    yield f"{name} has no result between {before} and {after}"


def fail_on(problems: Iterator[str]) -> None:
    if found := list(problems):
        raise Mismatch("\n  ".join([f"{len(found)} problems", *found[:20]]))


def run(lab: Lab, options: argparse.Namespace, seed: int) -> None:
    catches_up = seed % 2 == 1
    twins = Objectives(lab, options, [CATCH_UP_FLAG] if catches_up else [])
    choices = Random(seed)
    twins.wait_for_results()
    wait_until_none(lambda: twins.find_differences(int(time.time()) - twins.interval), 5)
    start = int(time.time()) - twins.interval
    for _ in range(options.steps):
        for name in choices.sample(RULERS, 2):
            twins.norn.stop(name, how=signal.SIGTERM)
            twins.start_ruler(name)
        twins.wait_for_results()
    fail_on(twins.find_differences(start))
    fail_on(twins.find_holes(start))

    twins.norn.stop(choices.choice(RULERS))
    twins.wait_for_results()
    print(f"seed {seed}: the kill has left {len(list(twins.find_holes(start)))} holes", flush=True)
    if catches_up:
        wait_until_none(lambda: twins.find_holes(start, "slo:errors:rate5m"), 5)
    twins.wait_for_results()
    fail_on(twins.find_differences(start))


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--objectives", type=int, default=8, help="each has three groups")
parser.add_argument("--interval", type=int, default=10, help="the seconds between two evaluations")
run_seeds(parser, run, fault_count=1, usual_steps=3)
