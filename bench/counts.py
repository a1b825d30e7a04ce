#!/usr/bin/env python3
"""Measures what grows with the number of ingesters, targets, scrapers, rule groups, tenants and blocks, with hardly any series.

    bench/counts.py [--before OTHER-NORN]        each at a count, and at ten times that count
    bench/counts.py blocks --counts 1000 60000

bench/METHODS.md has the method.
"""

import hashlib
import os
import signal
import time
from collections.abc import Callable

from harness import client
from harness.cluster import LocalCluster
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.wire import one_sample_each
from workload.past_blocks import SHARDS, add_past_blocks
from workload.pod_api import PodApi

IDLE_SECONDS = 10
QUERIES = 500
REPLACED_PODS = 15
# A scraper collects changes for a second, so each pod is a change of its own.
REPLACE_PAUSE_SECONDS = 1.2
PODS_AMONG_SCRAPERS = 30_000
SCRAPERS_AMONG_TARGETS = 4
# A large cluster has a job for each ServiceMonitor. These have no targets.
OTHER_JOBS = 300
# Each pair's elected replica renews its claim by a command of the control group, which every gateway applies.
HA_PAIRS = 100
PUSH_INTERVAL_SECONDS = 15
SERIES_PER_TENANT = 10

Figures = dict[str, float]


def make_single_ingester(lab: Lab, norn: str) -> LocalCluster:
    return LocalCluster(lab, norn, ingesters=1, cluster={"shards": 1, "replicas": 1})


def write_tenants(cluster: LocalCluster, tenants: int, age_seconds: float = 0) -> None:
    pods = range(tenants * SERIES_PER_TENANT)
    series = ({"__name__": "up", "namespace": f"team-{pod % tenants}", "pod": str(pod)} for pod in pods)
    cluster.write(one_sample_each(series, time.time() - age_seconds))


def measure_small_query(cluster: LocalCluster, idle_cores: float, headers: dict[str, str]) -> float:
    """Returns processor milliseconds."""

    def ask_all() -> None:
        url = client.api_url(cluster.url, "query", query='count(up{namespace="team-0"})')
        for _ in range(QUERIES):
            if f'"{SERIES_PER_TENANT}"'.encode() not in (answer := client.get(url, headers=headers)):
                raise SystemExit(f"a small query has the answer {answer!r}")

    return cluster.cost(ask_all, idle_cores) / QUERIES * 1000


def measure_ingesters(lab: Lab, norn: str, count: int) -> Figures:
    cluster = LocalCluster(lab, norn, ingesters=count, cluster={"shards": count})
    cluster.boot()
    write_tenants(cluster, 100)
    # The first period has the last changes of leaders.
    idle_cores = min(cluster.idle_cores(IDLE_SECONDS) for _ in range(2))
    return {
        "idle millicores for each": idle_cores * 1000 / count,
        "a small query, ms": measure_small_query(cluster, idle_cores, {}),
    }


def measure_churn(lab: Lab, norn: str, pods: int, scrapers: int) -> Figures:
    """Only the measured scraper finds the pods, which keeps this small. It still owns no more than its share."""
    cluster = make_single_ingester(lab, norn)
    cluster.boot()
    api, empty_api = PodApi(lab, pods), PodApi(lab, 0)
    others = [{"job_name": f"serviceMonitor/team-{number}/app/0"} for number in range(OTHER_JOBS)]
    for number in reversed(range(scrapers)):
        file = cluster.file(f"jobs-{number}.yml", {"scrape_configs": [(empty_api if number else api).make_job(), *others]})
        cluster.start(f"scraper-{number}", f"--config.prometheus-file={file}")
    cluster.wait_ready()
    cluster.wait("the pods", lambda: cluster.metric("scraper-0", "prometheus_sd_discovered_targets") >= pods)
    cluster.settle()
    seconds = []
    # The same time without changes says what the scraper takes anyway.
    for is_changing in False, True:
        before = cluster.cpu("scraper-0")
        for _ in range(REPLACED_PODS):
            if is_changing:
                api.replace_pod()
            time.sleep(REPLACE_PAUSE_SECONDS)
        seconds.append(cluster.cpu("scraper-0") - before)
    return {"a replaced pod in one scraper, ms": (seconds[1] - seconds[0]) / REPLACED_PODS * 1000}


def start_rulers(cluster: LocalCluster, groups: int) -> None:
    """Evaluations are rare, so that they add nothing to the cost of a move."""
    rules = [
        {"name": f"service-{n}", "interval": "24h", "rules": [{"record": f"service:{n}", "expr": "vector(1)"}]}
        for n in range(groups)
    ]
    config = cluster.file("prometheus.yml", {"rule_files": [str(cluster.file("rules.yml", {"groups": rules}))]})
    names = ["ruler-0", "ruler-1"]
    for name in names:
        cluster.start(name, f"--config.prometheus-file={config}")

    def are_shared() -> bool:
        owned = [cluster.metric(name, "norn_ruler_groups_held") for name in names]
        return sum(owned) == groups and min(owned) > 0.45 * groups

    cluster.wait("the rule groups", are_shared)


def measure_rule_groups(lab: Lab, norn: str, count: int) -> Figures:
    cluster = LocalCluster(lab, norn, cluster={"shards": SHARDS})
    cluster.boot("scraper-0")
    start_rulers(cluster, count)
    cluster.settle()
    moved = cluster.metric("ruler-1", "norn_ruler_groups_held")
    ingesters = cluster.ingesters()
    before = cluster.cpu(*ingesters)
    cluster.stop("ruler-1", how=signal.SIGTERM)
    cluster.wait("the moved groups", lambda: cluster.metric("ruler-0", "norn_ruler_groups_held") == count)
    return {"a moved group in one ingester, µs": (cluster.cpu(*ingesters) - before) / len(ingesters) / moved * 1e6}


def measure_tenants(lab: Lab, norn: str, count: int) -> Figures:
    def make_grant(name: str, tenants: object, may: list[str]) -> dict[str, object]:
        return {"token_sha256": hashlib.sha256(name.encode()).hexdigest(), "name": name, "tenants": tenants, "may": may}

    grants = [make_grant(f"team-{number}", [f"team-{number}"], ["read"]) for number in range(count)]
    cluster = LocalCluster(lab, norn, cluster={"shards": SHARDS, "key_file": "cluster.key"})
    (cluster.home / "cluster.key").write_text("0123456789abcdef")
    access = cluster.file("access.yml", {"grants": [*grants, make_grant("platform", "all", ["read", "write", "admin"])]})
    cluster.sections["access_file"] = str(access)
    cluster.headers = {"Authorization": "Bearer platform"}
    cluster.boot()
    write_tenants(cluster, count)
    milliseconds = measure_small_query(cluster, cluster.idle_cores(IDLE_SECONDS), {"Authorization": "Bearer team-0"})
    return {"a tenant's small query, ms": milliseconds}


def measure_blocks(lab: Lab, norn: str, count: int) -> Figures:
    cluster = LocalCluster(lab, norn, cluster={"shards": SHARDS}, storage={"block_duration": "20s"})
    cluster.boot()
    for age_seconds in 100, 70, 0:
        write_tenants(cluster, 10, age_seconds)
    add_past_blocks(cluster, count)
    cluster.boot("gateway-0")
    cluster.settle()
    began, before = time.time(), cluster.cpu("gateway-0")
    for number in range(2 * HA_PAIRS):
        series = {"__name__": "up", "cluster": f"pair-{number % HA_PAIRS}", "__replica__": "a"}
        cluster.write(one_sample_each([series], time.time()))
        time.sleep(PUSH_INTERVAL_SECONDS / HA_PAIRS)
    return {
        "an idle gateway, millicores": (cluster.cpu("gateway-0") - before) / (time.time() - began) * 1000,
        "an ingester's memory, MB": cluster.megabytes("RssAnon", "ingester-0"),
    }


# Each has its smaller count.
KINDS: dict[str, tuple[int, Callable[[Lab, str, int], Figures]]] = {
    "ingesters": (3, measure_ingesters),
    "targets": (3000, lambda lab, norn, count: measure_churn(lab, norn, count, SCRAPERS_AMONG_TARGETS)),
    "scrapers": (4, lambda lab, norn, count: measure_churn(lab, norn, PODS_AMONG_SCRAPERS, count)),
    "groups": (1000, measure_rule_groups),
    "tenants": (100, measure_tenants),
    "blocks": (6000, measure_blocks),
}


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("kinds", nargs="*", default=list(KINDS), metavar="KIND", help=f"by default {' '.join(KINDS)}")
    parser.add_argument("--counts", type=int, nargs=2, help="instead of each kind's own")
    parser.add_argument("--before", type=os.path.abspath, help="a second build, which takes its turn for each kind")
    args = parser.parse_args()
    if unknown := set(args.kinds) - set(KINDS):
        parser.error(f"there is no kind {', '.join(sorted(unknown))}")
    builds = {"norn": args.norn} | ({"before": args.before} if args.before else {})
    print_head("counts", "build", "figure", "the smaller", "the larger", "ratio")
    for kind in args.kinds:
        smaller, measure = KINDS[kind]
        counts = args.counts or [smaller, 10 * smaller]
        for build, norn in builds.items():
            results = []
            for count in counts:
                with Lab(args.port) as lab:
                    results.append(measure(lab, norn, count))
            for name in results[0]:
                small, large = (figures[name] for figures in results)
                print_row(f"{counts[0]:,} and {counts[1]:,} {kind}", build, name, small, large, large / small)


if __name__ == "__main__":
    main()
