"""Norn as a hub, an agent that writes to it and a cluster that it reads; and one Prometheus that does the work of all three."""

import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from harness import client
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import System

from .link import Link
from .setup import CATCH_UP_FLAG, EVALUATION_SECONDS, JOBS, LOOKBACK_SECONDS, RENAMED_JOBS, SCRAPE_SECONDS
from .world import RECEIVERS, World

SCRAPERS = ["scraper-0", "scraper-1"]
RULERS = ["ruler-0", "ruler-1"]
QUERIER = "querier-0"
# Only ends a wait for something that will never happen.
WAIT_SECONDS_MAX = 240
POLL_SECONDS = 2
LOOKBACK_FLAG = f"--query.lookback-delta={LOOKBACK_SECONDS}s"
# The alerts of a renamed group expire after four of these, and so within a run.
RESEND_FLAG = "--rules.alert.resend-delay=20s"
# The jobs and recording rules whose series show the level, each with their number.
LEVEL_SERIES = {job: count for job, count in JOBS.items() if job not in RENAMED_JOBS} | {"hub:level": 1, "remote:level": 1}


class Mismatch(Exception):
    pass


def wait_until_none(find_problems: Callable[[], Iterable[str]], poll_seconds: float = POLL_SECONDS) -> None:
    """Gives up only when the problems have stopped getting fewer."""
    deadline = fewest = float("inf")
    while True:
        try:
            problems = list(find_problems())
            count = len(problems)
        except OSError as error:
            problems = [str(error)]
            count = sys.maxsize
        if not problems:
            return
        if count < fewest:
            fewest = count
            deadline = time.monotonic() + WAIT_SECONDS_MAX
        if time.monotonic() > deadline:
            raise Mismatch("\n  ".join([f"{len(problems)} problems", *problems[:20]]))
        time.sleep(poll_seconds)


class Twins:
    def __init__(self, lab: Lab, norn: str, prometheus: str) -> None:
        self.began = int(time.time())
        self.world = World()
        self.remote_address = lab.address()
        self.cluster_link = Link(self.remote_address)
        self.norn = LocalCluster(lab, norn, "--web.enable-lifecycle", name="norn", ingesters=1, cluster={"shards": 2})
        clusters = [{"name": "remote", "addresses": [self.cluster_link.address]}]
        self.norn.sections["global"] = {"listen_address": lab.address(), "clusters": clusters}
        self.agent_link = Link(self.norn.address(QUERIER, "http"))
        self.prometheus = System(lab, "prometheus")
        self.write_rules()
        storage = f"--storage.tsdb.path={self.prometheus.home}/data"
        self.prometheus.url = self.serve(self.prometheus, "prometheus", prometheus, storage, LOOKBACK_FLAG, RESEND_FLAG)
        self.serve(self.norn, "remote", norn, "standalone", f"--data.dir={self.norn.home}/remote", LOOKBACK_FLAG)
        self.start("ingester-0", QUERIER, "alertmanager-0", *SCRAPERS, *RULERS)
        self.serve(self.norn, "agent", norn, "standalone", f"--data.dir={self.norn.home}/agent", "--agent")
        self.norn.url = self.norn.urls[QUERIER]
        self.norn.wait_ready()
        self.prometheus.wait_ready()

    def serve(self, system: System, name: str, *command: str) -> str:
        address = system.lab.address()
        flags = [f"--config.file={self.write_config(name)}", f"--web.listen-address={address}", "--web.enable-lifecycle"]
        return system.serve(name, address, [*command, *flags])

    def start(self, *names: str) -> None:
        """Starts processes of the hub."""
        route = {"receiver": "all", "group_by": ["alertname"], "group_wait": "1s", "group_interval": "2s"}
        receiver = {"name": "all", "webhook_configs": [{"url": f"http://{self.world.address}/webhook"}]}
        routes = self.norn.file("routes.yml", {"route": route, "receivers": [receiver]})
        flags = {
            "querier": [LOOKBACK_FLAG],
            "ruler": [LOOKBACK_FLAG, RESEND_FLAG, CATCH_UP_FLAG],
            "alertmanager": [f"--alertmanager.config-file={routes}"],
        }
        for name in names:
            self.norn.start(name, f"--config.prometheus-file={self.write_config(name)}", *flags.get(name.split("-")[0], []))

    def write_rules(self) -> None:
        for system in self.norn, self.prometheus:
            system.file("rules.yml", self.world.setup.rules(system.name))

    def write_config(self, name: str) -> str:
        """Writes a file for one process, so that each learns of an edit at its own time."""
        system = self.prometheus if name == "prometheus" else self.norn
        cluster = {"agent": "spoke", "remote": "remote"}.get(name, "hub")
        jobs = [job for job in JOBS if job.startswith(cluster) or system is self.prometheus]
        discovery_url = f"http://{self.world.address}/discovery/{name}"
        intervals = {"scrape_interval": f"{SCRAPE_SECONDS}s", "evaluation_interval": f"{EVALUATION_SECONDS}s"}
        config: dict[str, Any] = {
            "global": {**intervals, "external_labels": {"cluster": cluster}},
            "scrape_configs": [self.world.setup.scrape_config(job, system.name, discovery_url) for job in jobs],
        }
        if name == "agent":
            queue = {"batch_send_deadline": "1s", "max_backoff": "2s"}
            config["remote_write"] = [{"url": f"http://{self.agent_link.address}/api/v1/write", "queue_config": queue}]
        elif name == "remote":
            config["norn"] = {"global": {"listen_address": self.remote_address}}
        else:
            receiver = {"path_prefix": f"/{system.name}", "static_configs": [{"targets": [self.world.address]}]}
            config |= {"rule_files": [f"{system.home}/rules.yml"], "alerting": {"alertmanagers": [receiver]}}
        return str(system.file(f"{name}-prometheus.yml", config))

    def reload(self, *names: str) -> None:
        """Reloads those of some processes that run."""
        for system in self.norn, self.prometheus:
            for name in system.running.keys() & names:
                self.write_config(name)
                client.get(f"{system.urls[name]}/-/reload", b"")

    def raise_level(self, hidden: Collection[str] = ()) -> None:
        """Changes all pages, and waits until both twins have seen that. A fault may hide some of Norn's series for now."""
        self.world.level += 1
        wait_until_none(lambda: self.find_unscraped(2 if hidden else 1), poll_seconds=0.5)
        wait_until_none(lambda: self.find_outdated(self.prometheus, ()))
        if set(LEVEL_SERIES) - set(hidden):
            wait_until_none(lambda: self.find_outdated(self.norn, hidden))

    def find_unscraped(self, scrapes_min: int) -> Iterator[str]:
        """Between two scrapes of a level lies an evaluation time, so rules that catch up must record that level."""
        for job in JOBS.keys() - RENAMED_JOBS:
            for pod in range(JOBS[job]):
                if self.world.scrapes[self.world.level, job, str(pod)] < scrapes_min:
                    yield f"Norn does not scrape pod {pod} of the job {job}"

    def find_outdated(self, system: System, hidden: Collection[str]) -> Iterator[str]:
        query = f'{{__name__=~"level|hub:level|remote:level"}} == {self.world.level}'
        result = system.ask("query", query=query, partial_response="true")["result"]
        sources = [series["metric"].get("job", series["metric"]["__name__"]) for series in result]
        for source, count in LEVEL_SERIES.items():
            if source not in hidden and sources.count(source) != count:
                yield f"{system.name}: {sources.count(source)} of {count} series of {source} have level {self.world.level}"

    def find_unsettled(self) -> Iterator[str]:
        """Yields what is missing until the last edit is in force, and all receivers know of the alerts that should fire."""
        setup, incident = self.world.setup, self.world.incident
        pod_count = sum(JOBS[job] for job in RENAMED_JOBS)
        lasting_count = sum(JOBS.values()) - pod_count
        for system in self.norn, self.prometheus:
            if system.number(f'sum(running{{team="{setup.target_label}", pod=~".*-{setup.pods}"}})') != pod_count:
                yield f"{system.name} lacks series of the newest pods"
            firing = [alert["labels"] for alert in system.ask("alerts")["alerts"] if alert["state"] == "firing"]
            firing = [labels for labels in firing if "pod" in labels and labels.get("step") in (None, str(incident))]
            if len(firing) != lasting_count + (incident is not None):
                yield f"{system.name} has {len(firing)} firing alerts"
        for receiver in RECEIVERS:
            if incident is not None and not any(alert.endswith(f"step={incident}") for alert in self.world.received(receiver)):
                yield f"the receiver {receiver} was not told of incident {incident}"

    def find_former_pods(self) -> Iterator[str]:
        if self.norn.number('count(running{job="hub-pods"})') != JOBS["hub-pods"]:
            yield "Norn has series of former pods"

    def find_unended(self) -> Iterator[str]:
        """Yields what Prometheus has yet to end. Until then, Norn could equal it without ending anything."""
        if self.prometheus.number('count({__name__=~"running|build|incident"})') != sum(JOBS.values()):
            yield "Prometheus has series of former targets"
        for alert, states in self.world.received("prometheus").items():
            if "step=" in alert and states[-1] != "resolved":
                yield f"Prometheus has not resolved {alert}"
