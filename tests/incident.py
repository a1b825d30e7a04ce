#!/usr/bin/env python3
"""A small copy of `bench/crowd.py --incident`: heavy panels that do not fit into memory together are all answered, also through a hub.

    tests/incident.py NORN

It has 370 pods instead of 10,000, and the queriers have as much less memory for queries. It has its own rules and dashboards, of the
kind that kube-prometheus has, and only the series that they read. It needs the packages of bench/requirements.txt.
"""

import argparse
import os
import re
import sys

from harness.cluster import LocalCluster
from harness.processes import Lab
from workload import incident
from workload.chart import read_memory_limits, report_memory
from workload.files import Files, Panel
from workload.kubernetes import kubernetes
from workload.monitored import SCRAPE_INTERVAL_SECONDS, Hub, Subject, read_minute_ms, start_empty, start_monitoring, write_history
from workload.samples import Data
from workload.targets import Targets, make_pages

PODS_SHARE = 370 / 10_000
# By default, queries may hold this much of a querier's memory.
QUERIES_SHARE = 0.4
# The timeout is the default, since this test asserts no speed.
PARAMETERS = {"partial_response": "true", "max_age": "10s"}
PEOPLE = 10
OWNERS = "on (cluster, namespace, pod) group_left (created_by_name) kube_pod_info"
RULE = {"record": "namespace:cpu:rate5m", "expr": "sum by (cluster, namespace) (rate(container_cpu_usage_seconds_total[5m]))"}
OTHER_METRICS = "up kube_pod_status_phase kube_namespace_status_phase node_cpu_seconds_total"


def make_files() -> Files:
    files = Files([])
    files.groups = [{"name": "pods", "interval": "30s", "rules": [RULE]}]
    for person in range(PEOPLE):
        for metric in "container_cpu_usage_seconds_total", "container_network_receive_bytes_total":
            rates = f'rate({metric}{{cluster="$cluster"}}[{120 + person}s])'
            files.panels.append(Panel(str(person), f"sum by (created_by_name) ({rates} * {OWNERS})", is_instant=False))
    return files


def make_data(files: Files) -> Data:
    data = Data(read_minute_ms(), 1)
    kubernetes(data, files)
    words = set(re.findall(r"\w+", " ".join([OTHER_METRICS, *(panel.expression for panel in files.panels)])))
    kept = [number for number, labels in enumerate(data.labels) if labels["__name__"] in words]
    data.labels = [data.labels[number] for number in kept]
    data.series = [data.series[number] for number in kept]
    return data


def run(lab: Lab, norn: str) -> None:
    files = make_files()
    data = make_data(files)
    targets = Targets(lab, make_pages(data), SCRAPE_INTERVAL_SECONDS)
    # With more shards, each read would have so few series that it runs on the async threads, unlike those of a real incident. In
    # a debug build it then holds them for seconds, and heartbeats fail.
    cluster = start_empty(lab, "cluster", argparse.Namespace(norn=norn, shards=1, scrapers=1))
    assert isinstance(cluster, LocalCluster)
    query_bytes = round(read_memory_limits()["querier"] * QUERIES_SHARE * PODS_SHARE)
    hub = Hub(cluster, f"--query.max-total-memory-bytes={query_bytes}")
    write_history(cluster, data, incident.RANGE_SECONDS * 1000)
    start_monitoring(cluster, "", targets, files.groups)
    subject = Subject(cluster, hub, data.variables)
    panels = incident.list_panels(files, data.variables, [str(person) for person in range(PEOPLE)])
    rounds = incident.run_rounds(subject, panels, PARAMETERS)
    incident.report_rounds(cluster.name, rounds, 0)
    alone = rounds[-1].round
    # Missed evaluations and slow probes are only printed, since the lints share the processors.
    failures = [failure for one in rounds for failure in one.round.list_failures(alone) + one.round.light_errors]
    if not all(answer.points for answer in alone.answers):
        failures.append("a panel is empty")
    if "queries are short of memory" not in cluster.log("querier-0"):
        failures.append("memory was never short, so this run shows nothing")
    if not report_memory(subject.list_systems()):
        failures.append("a process has passed its memory limit")
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    with Lab() as own_lab:
        run(own_lab, os.path.abspath(sys.argv[1]))
