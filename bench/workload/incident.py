"""An incident: people open heavy dashboards at once, while alerts, variables and small panels go on. Times are in seconds."""

import asyncio
import dataclasses
import itertools
import json
import multiprocessing
import re
import statistics
import sys
import time
import urllib.parse
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

from harness.command import print_columns

from . import suites
from .files import Files
from .grafana import decompress_body, send
from .monitored import FAULTS, PROBE_PAUSE_SECONDS, Subject, probe
from .samples import Data, Kind
from .suites import HOUR, Query

RANGE_SECONDS = 3 * HOUR
# The dashboards of kube-prometheus that read most.
DASHBOARDS = [
    "apiserver",
    "cluster-total",
    "k8s-resources-cluster",
    "k8s-resources-multicluster",
    "k8s-resources-namespace",
    "k8s-resources-nodes-overview",
    "k8s-resources-workloads-namespace",
    "kubelet",
    "namespace-by-pod",
    "namespace-by-workload",
]
# The panels end this long ago, so that no scrape or rule changes their answers between the rounds.
SETTLED_SECONDS = 40
LIGHT_PAUSE_SECONDS = 1
LIGHT_QUERIES = [
    Query("an alert", 'sum(kube_pod_status_phase{cluster="prod",namespace="team-1",phase="Failed"})'),
    Query("a variable", 'kube_namespace_status_phase{cluster="prod"}', RANGE_SECONDS, path="label/namespace/values"),
    Query("a small panel", 'sum by (mode) (rate(node_cpu_seconds_total{cluster="prod",pod="node-exporter-1"}[2m]))', HOUR),
]
ALONE = "one after another"


def add_rule_results(data: Data) -> None:
    """Adds the past results of those rules for pods that the dashboards draw. They have the labels that the rules give them."""
    for labels, series in list(zip(data.labels, data.series)):
        pod = {name: labels.get(name, "") for name in ("cluster", "namespace", "pod")}
        match labels["__name__"]:
            case "container_cpu_usage_seconds_total":
                name = "node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m"
                labels = pod | {"container": labels["container"], "node": labels["node"]}
                series = series._replace(kind=Kind.GAUGE, unit=1e-15)
            case "container_memory_working_set_bytes":
                name = "node_namespace_pod_container:container_memory_working_set_bytes"
            case "kube_pod_container_resource_requests":
                name = f"cluster:namespace:pod_{labels['resource']}:active:kube_pod_container_resource_requests"
            case "kube_pod_owner" if labels["owner_kind"] == "ReplicaSet":
                name = "namespace_workload_pod:kube_pod_owner:relabel"
                labels = pod | {"workload": labels["owner_name"].rsplit("-", 1)[0], "workload_type": "deployment"}
            case _:
                continue
        data.labels.append(labels | {"__name__": name})
        data.series.append(series)


def list_panels(files: Files, variables: Mapping[str, str], dashboards: Sequence[str]) -> list[Query]:
    """Returns the panels in the order of their arrival: the first of each dashboard, then the second, and so on."""
    by_dashboard = [suites.panels(files, variables, dashboard) for dashboard in dashboards]
    panels = filter(None, itertools.chain.from_iterable(itertools.zip_longest(*by_dashboard)))
    return [dataclasses.replace(panel, seconds=panel.seconds and RANGE_SECONDS) for panel in panels]


class Answer(NamedTuple):
    """Enough of an answer to tell whether a part is missing. Sums may differ in their last digits, so values are left out."""

    error: str
    series: int = 0
    points: int = 0


def describe(response: bytes | OSError) -> Answer:
    if isinstance(response, OSError):
        return Answer(str(response))
    body = decompress_body(response)
    # Parsing all points would take longer than the round.
    listed = re.search(rb'"warnings":(\[".*?"\])', body)
    # Those of PromQL are about the query, such as one that sorts a graph.
    warnings = [warning for warning in json.loads(listed[1] if listed else "[]") if not warning.startswith("PromQL")]
    if warnings or b'"status":"success"' not in body:
        return Answer(repr(warnings or body[-600:]))
    return Answer("", body.count(b'"metric"'), body.count(b'"]'))


@dataclasses.dataclass
class Round:
    """One opening of all dashboards, and what was seen meanwhile."""

    title: str
    server: str
    panels: Sequence[Query]
    end: int
    # Those of the data source.
    parameters: Mapping[str, str]
    # Where the light queries go, by the words for it in a table.
    light_servers: Mapping[str, str]
    probed_urls: Sequence[str]
    answers: list[Answer] = dataclasses.field(default_factory=list)
    seconds: float = 0
    light_seconds: dict[str, list[float]] = dataclasses.field(default_factory=dict)
    light_errors: list[str] = dataclasses.field(default_factory=list)
    failed_probes: list[str] = dataclasses.field(default_factory=list)

    def run(self) -> Round:
        """Returns itself, so that it can run in another process."""
        self.answers = [describe(response) for response in asyncio.run(self.open_dashboards())]
        return self

    async def open_dashboards(self) -> list[bytes | OSError]:
        is_over = asyncio.Event()
        pairs = itertools.product(LIGHT_QUERIES, self.light_servers)
        beside = asyncio.gather(self.keep_probing(is_over), *(self.keep_asking(*pair, is_over) for pair in pairs))
        began = time.time()
        requests = (self.ask(self.server, panel, self.end, self.title) for panel in self.panels)
        responses = [await request for request in requests] if self.title == ALONE else await asyncio.gather(*requests)
        self.seconds = time.time() - began
        is_over.set()
        await beside
        return list(responses)

    async def ask(self, server: str, query: Query, end: float, comment: str) -> bytes | OSError:
        """The comment makes the query new to the result cache."""
        own = dataclasses.replace(query, expression=f"{query.expression} # {comment}")
        headers = ["FromAlert: true"] if query is LIGHT_QUERIES[0] else []
        try:
            url = f"{own.url(server, end, {})}&{urllib.parse.urlencode(self.parameters)}"
            return await send(url, headers, "GET" if query.path else "POST")
        except OSError as error:
            return error

    async def keep_asking(self, query: Query, place: str, is_over: asyncio.Event) -> None:
        while not is_over.is_set():
            began = time.time()
            response = await self.ask(self.light_servers[place], query, round(began, 3), f"{place} {began}")
            self.light_seconds.setdefault(f"{query.name} {place}", []).append(time.time() - began)
            if error := describe(response).error:
                self.light_errors.append(f"{query.name} {place}: {error}")
            await asyncio.sleep(LIGHT_PAUSE_SECONDS)

    async def keep_probing(self, is_over: asyncio.Event) -> None:
        while not is_over.is_set():
            self.failed_probes += await asyncio.to_thread(probe, self.probed_urls)
            await asyncio.sleep(PROBE_PAUSE_SECONDS)

    def list_failures(self, alone: Round) -> list[str]:
        """Returns the panels that have failed, or lack something that they have alone."""
        triples = zip(self.panels, self.answers, alone.answers)
        return [f"{panel.name}: {own}, and alone {other}" for panel, own, other in triples if own.error or own != other]


class Measured(NamedTuple):
    round: Round
    # By how much the system's counters have grown, and in how many seconds.
    grown: Mapping[str, float]
    seconds: float


def run_rounds(subject: Subject, panels: Sequence[Query], parameters: Mapping[str, str]) -> list[Measured]:
    """Opens the dashboards together at each querier.

    With a hub, a last round asks one panel after another, so it has the warmest caches. Prometheus would need half an hour for that.
    """
    servers = {"directly": subject.system.url} | ({"through the hub": subject.hub.querier.url} if subject.hub else {})
    # With `max_age`, another time would be rounded in the first rounds, and not in the last.
    end = (int(time.time()) - SETTLED_SECONDS) // 10 * 10
    measured = []
    # In this process, the viewers and probes would also wait while a target's page is rendered.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        for title, server in (servers | ({ALONE: subject.system.url} if subject.hub else {})).items():
            began, before = time.time(), subject.read_counters()
            done = process.submit(Round(title, server, panels, end, parameters, servers, subject.list_probed_urls()).run).result()
            grown = {name: value - before[name] for name, value in subject.read_counters().items()}
            measured.append(Measured(done, grown | {"failed probes": len(done.failed_probes)}, time.time() - began))
    return measured


def report_rounds(name: str, rounds: Sequence[Measured], background_cores: float) -> bool:
    """Prints a column for each round; returns whether all answers were whole, and nothing else was disturbed."""
    alone = rounds[-1].round
    used = [one.grown["processor seconds"] - background_cores * one.seconds for one in rounds]
    columns = []
    is_right = True
    for (done, grown, _), processor_seconds in zip(rounds, used):
        failures = done.list_failures(alone)
        for failure in failures[:1] + done.light_errors[:1] + done.failed_probes[:1]:
            print(f"{name}, {done.title}, first failure: {failure}", file=sys.stderr)
        is_right &= not (failures or done.light_errors or any(grown[fault] for fault in FAULTS))
        column: dict[str, object] = {
            f"whole panels, of {len(done.panels)}": len(done.panels) - len(failures),
            "panels with data": sum(answer.points > 0 for answer in done.answers),
            "seconds until the last": done.seconds,
            "their processor seconds": processor_seconds,
            "against the last round": processor_seconds / used[-1],
            "failed alerts, variables and small panels": len(done.light_errors),
        }
        for light, seconds in sorted(done.light_seconds.items()):
            column[f"{light}: median and longest, s"] = f"{statistics.median(seconds):.2f}, {max(seconds):.2f}"
        columns.append(column | {fault: round(grown[fault]) for fault in FAULTS})
    print_columns(name, [one.round.title for one in rounds], columns)
    return is_right
