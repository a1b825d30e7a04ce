#!/usr/bin/env python3
"""Measures the evaluation of kube-prometheus's rules and cluster dashboard at a size where the series outweigh the calls.

    bench/query_cost.py kube-prometheus/manifests --peers DIR [--before OTHER-NORN]

A cluster with three shards and one copy runs beside Prometheus and VictoriaMetrics. The exit status is 1 if one of its answers
is not Prometheus's. bench/METHODS.md has the method. It needs the packages of bench/requirements.txt.
"""

import argparse
import statistics
import sys
import time
from collections.abc import Sequence

from harness import client, systems
from harness.cluster import LocalCluster
from harness.command import parser_of
from harness.processes import Lab
from harness.systems import System
from workload import measure, suites
from workload.files import Files
from workload.kubernetes import kubernetes
from workload.load import INDEX_DELAY_SECONDS, latest_end, wait_for_blocks
from workload.samples import HOUR, MINUTE, Data
from workload.store import BEFORE, prometheus_config
from workload.suites import Query

HISTORY_MS = 80 * MINUTE
# The first pass is not counted, and the second fills the selection cache.
PASSES = 6
UNCACHED = {"nocache": "1"}
CADVISOR = '{job="kubelet", metrics_path="/metrics/cadvisor", image!=""}'
POD = "cluster, namespace, pod"
NODE_OF_POD = f'topk by ({POD}) (1, max by ({POD}, node) (kube_pod_info{{node!=""}}))'
TWO_RATES = f"sum by (namespace) (rate(container_fs_reads_total{CADVISOR}[2m]) + rate(container_fs_writes_total{CADVISOR}[2m]))"
SHAPES = [
    Query("a gauge joined with its pod", f"count(container_memory_rss{CADVISOR} * on ({POD}) group_left (node) {NODE_OF_POD})"),
    Query("a sum of maxima by container", f"sum by (namespace) (max by ({POD}, container) (container_memory_rss{CADVISOR}))"),
    Query("a sum of two rates", TWO_RATES),
    Query("its graph over an hour", TWO_RATES, 3600),
]
SMALL = Query("a small query", 'sum(up{job="apiserver"})')
BLOCK_METRIC = "container_cpu_usage_seconds_total"
BLOCK_GRAPH = Query("a graph of a sum of rates", f"sum by (namespace) (rate({BLOCK_METRIC}{CADVISOR}[5m]))", 3600)


def start_clusters(lab: Lab, args: argparse.Namespace, *others: str) -> list[LocalCluster]:
    clusters = []
    for name, norn in ("cluster", args.norn), (f"cluster{BEFORE}", args.before):
        if norn:
            flag = f"--config.prometheus-file={lab.home / name}/prometheus.yml"
            cluster = LocalCluster(lab, norn, flag, name=name, cluster={"shards": 3, "replicas": 1})
            cluster.file("prometheus.yml", prometheus_config(name))
            cluster.boot(*others)
            clusters.append(cluster)
    return clusters


def fill(everyone: Sequence[System], data: Data, start_ms: int) -> None:
    for _, request in data.hours(start_ms, data.end):
        for system in everyone:
            system.write(request)


def print_cost(table: measure.Table, title: str, results: Sequence[measure.Result]) -> bool:
    """Prints the sum of some queries' costs; returns whether all were answered, and as by Prometheus."""
    table.figures(title, {name: sum(result.ms(name) for result in results) for name in table.names})
    failures = [f"{one.query.name}: {failure}" for one in results for failure in (one.errors | one.differences).items()]
    for failure in failures:
        print(failure, file=sys.stderr)
    return not failures


def measure_heads(lab: Lab, args: argparse.Namespace, data: Data, files: Files) -> bool:
    clusters = start_clusters(lab, args)
    victoria = systems.victoria(lab, args.peers)
    everyone = [systems.prometheus(lab, args.peers), victoria, *clusters]
    fill(everyone, data, data.end - HISTORY_MS)
    client.get(f"{victoria.url}/internal/force_flush")
    time.sleep(INDEX_DELAY_SECONDS)
    victoria.settle()
    files.panels = [panel for panel in files.panels if panel.dashboard == "k8s-resources-cluster"]
    rows = {"all rules": suites.rules(files), "opening the cluster dashboard": suites.panels(files, data.variables)}
    rows |= {query.name: [query] for query in SHAPES} | {"100 small queries": [SMALL] * 100}
    live_series = sum(series.start < data.end <= series.end for series in data.series)
    table = measure.Table(f"{live_series:,} series: processor ms", everyone, "victoria")
    is_right = True
    for title, queries in rows.items():
        is_right &= print_cost(table, title, measure.run(queries, everyone, data.end // 1000, PASSES, UNCACHED))
    memory = {one.name: statistics.mean(one.megabytes("RssAnon", name) for name in one.ingesters()) for one in clusters}
    table.notes("an ingester's memory afterwards, MB", memory)
    return is_right


def measure_blocks(lab: Lab, args: argparse.Namespace, whole: Data) -> bool:
    data = Data(whole.end, whole.scale)
    for labels, series in zip(whole.labels, whole.series):
        if labels["__name__"] == BLOCK_METRIC:
            data.labels.append(labels)
            data.series.append(series)
    clusters = start_clusters(lab, args, "gateway-0")
    fill(clusters, data, 0)
    for cluster in clusters:
        wait_for_blocks(cluster, data.end - 3 * HOUR)
    table = measure.Table(f"{BLOCK_GRAPH.name}: processor ms", clusters, f"cluster{BEFORE}")
    is_right = True
    # The data ends at 13:30, and one block ends at 10:00.
    for title, end_ms in ("from heads", data.end), ("from two blocks", data.end - 3 * HOUR):
        is_right &= print_cost(table, title, measure.run([BLOCK_GRAPH], clusters, end_ms // 1000, 2 * PASSES, UNCACHED))
    return is_right


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("manifests", help="that directory of kube-prometheus")
    parser.add_argument("--before", help=f"a second build, which runs as cluster{BEFORE}")
    parser.add_argument("--scale", type=float, default=5, help="multiplies 20 nodes and their 30,000 series")
    args = parser.parse_args()
    files = Files([args.manifests])
    data = Data(latest_end() * 1000, args.scale)
    kubernetes(data, files)
    with Lab(args.port) as lab:
        is_right = measure_heads(lab, args, data, files)
    with Lab(args.port) as lab:
        is_right &= measure_blocks(lab, args, data)
    sys.exit(not is_right)


if __name__ == "__main__":
    main()
