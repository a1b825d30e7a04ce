#!/usr/bin/env python3
"""Installs norn-stack on the test cluster that KUBECONFIG names, and compares it with a Prometheus beside it.

That Prometheus runs here, scrapes the targets that Norn found, and evaluates the same rules. So this machine must reach the
addresses of pods and Services. Needs helm, kubectl, PyYAML and PYTHONPATH=bench.
Further arguments go to `helm install`. The CRDs stay.
"""

import argparse
import contextlib
import os
import re
import socket
import sys
import time
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path

import yaml
from harness.processes import Lab, Processes
from stack_clients import Server, adapter_metrics, keda_values, panel_labels
from stack_test import STACK, Object, dashboards, files, find, parse, render, run, specs, write_rules

NAMESPACE = "norn-stack-test"
WAIT_SECONDS_MAX = 420
JOBS = {"norn", "apiserver", "kubelet", "node-exporter", "kube-state-metrics"}
# The programs of these dashboards need not run.
MAY_BE_EMPTY = re.compile("grafana|prometheus|k8s-coredns|nodes-darwin|persistentvolumes")


def kubectl(*arguments: str) -> str:
    return run("kubectl", "-n", NAMESPACE, *arguments)


def eventually(what: str, check: Callable[[], Iterator[str]]) -> None:
    """Waits until a check yields no fault: the two servers scrape and evaluate at different moments."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while faults := list(check()):
        if time.monotonic() > deadline:
            sys.exit("\n".join([f"FAILED: {what}", *faults]))
        print(f"waiting for {len(faults)}, such as: {faults[0]}", flush=True)
        time.sleep(15)
    print(f"ok: {what}", flush=True)


@contextlib.contextmanager
def installed(package: Path, etcd: Path | None, arguments: list[str]) -> Iterator[Server]:
    kubectl("create", "namespace", NAMESPACE)
    try:
        if etcd:
            kubectl("create", "secret", "generic", "etcd-client", f"--from-file={etcd}")
            arguments = ["-f", str(STACK / "values-etcd.yaml"), *arguments]
        values = "norn.externalLabels.cluster=test,norn.enforcedNamespaceLabel=namespace"
        print(run("helm", "install", "stack", package, "-n", NAMESPACE, "--wait", "--set", values, *arguments), flush=True)
        address = kubectl("get", "service", "norn", "-o", "jsonpath={.spec.clusterIP}")
        host = f"[{address}]" if ":" in address else address
        eventually("Norn listens", lambda: connection_faults(address, 9090))
        yield Server(f"http://{host}:9090")
    finally:
        print(kubectl("get", "pods"))
        run("helm", "uninstall", "stack", "-n", NAMESPACE, "--ignore-not-found")
        kubectl("delete", "namespace", NAMESPACE, "--wait=false")


def connection_faults(host: str, port: int) -> Iterator[str]:
    try:
        socket.create_connection((host, port), timeout=5).close()
    except OSError as error:
        yield f"{host} port {port}: {error}"


def scrape_job(target: Object, objects: list[Object], token: str, etcd: Path | None) -> Object:
    url = urllib.parse.urlsplit(target["scrapeUrl"])
    job = {
        "job_name": f"{target['scrapePool']}/{url.netloc}",
        "scheme": url.scheme,
        "metrics_path": url.path,
        "static_configs": [{"targets": [url.netloc], "labels": target["labels"]}],
        "tls_config": {"insecure_skip_verify": True},
    }
    if etcd and target["labels"]["job"] == "kube-etcd":
        job["tls_config"] = {"ca_file": f"{etcd}/ca.crt", "cert_file": f"{etcd}/tls.crt", "key_file": f"{etcd}/tls.key"}
    elif url.scheme == "https":
        job["authorization"] = {"credentials": token}
    if monitor := re.fullmatch(rf"serviceMonitor/{NAMESPACE}/(.+)/(\d+)", target["scrapePool"]):
        endpoint = specs(objects, "ServiceMonitor")[monitor[1]]["endpoints"][int(monitor[2])]
        job["honor_labels"] = endpoint.get("honorLabels", False)
        rules = endpoint.get("metricRelabelings", [])
        job["metric_relabel_configs"] = [{key.replace("Label", "_label"): rule[key] for key in rule} for rule in rules]
    return job


@contextlib.contextmanager
def prometheus_beside(program: str, jobs: list[Object], objects: list[Object]) -> Iterator[Server]:
    with Lab() as lab:
        processes, address = Processes(lab, "beside"), lab.address()
        intervals = {"scrape_interval": "30s", "evaluation_interval": "30s"}
        config = {"global": intervals, "scrape_configs": jobs, "rule_files": write_rules(objects, processes.home)}
        flags = [
            f"--config.file={processes.file('prometheus.yml', config)}",
            f"--storage.tsdb.path={processes.home}/data",
            f"--web.listen-address={address}",
        ]
        processes.spawn("prometheus", [program, *flags])
        processes.wait("Prometheus", lambda: "ready to receive" in processes.log("prometheus"))
        yield Server(f"http://{address}")


def targets(server: Server) -> list[Object]:
    return list(server.ask("v1/targets", {"state": "active"})["activeTargets"])


def target_faults(server: Server, jobs: set[str]) -> Iterator[str]:
    found = targets(server)
    yield from (f"{job} has no target" for job in jobs - {one["labels"]["job"] for one in found})
    yield from (f"{one['scrapeUrl']} is {one['health']}: {one['lastError']}" for one in found if one["health"] != "up")
    urls = [one["scrapeUrl"] for one in found]
    yield from (f"{url} is scraped twice" for url in set(urls) if urls.count(url) > 1)


def history_faults(server: Server) -> Iterator[str]:
    """Rates, and the rules over them, are empty at first, which would leave nothing to compare."""
    yield from (f"{job} has few samples" for job in server.values("count_over_time(up[10m]) < 5", "job"))
    if NAMESPACE not in server.values("container_cpu_usage_seconds_total", "namespace"):
        yield "the kubelets report no containers: give them the runtime's socket with --containerd"


def rule_faults(norn: Server, prometheus: Server) -> Iterator[str]:
    ours, theirs = ([rule for group in one.ask("v1/rules")["groups"] for rule in group["rules"]] for one in (norn, prometheus))
    yield from (f"{name} is not loaded" for name in {rule["name"] for rule in theirs} - {rule["name"] for rule in ours})
    yield from (
        f"{rule['name']} is {rule['health']}: {rule.get('lastError')}" for rule in ours + theirs if rule["health"] != "ok"
    )
    recorded = 'group by (__name__) ({__name__=~".+:.+"})'
    yield from (f"{name} has no series" for name in prometheus.values(recorded, "__name__") - norn.values(recorded, "__name__"))


def alert_faults(norn: Server, prometheus: Server) -> Iterator[str]:
    """Pending alerts count too, since most wait longer than this test runs."""
    ours, theirs = (set(find(one.ask("v1/alerts"), "alertname")) for one in (norn, prometheus))
    print(f"pending or firing: {sorted(ours)}")
    yield from (f"{name} is active only in {'Norn' if name in ours else 'Prometheus'}" for name in ours ^ theirs)
    # Both servers would agree on an alert that the chart's values cause. Local volumes are as full as their machine's disk.
    unexpected = {name for name in ours if re.search("^Norn|Down$|ScrapeError$", name)} - {"NornDiskAlmostFull"}
    yield from (f"{name} is active in a healthy cluster" for name in unexpected)
    if "Watchdog" not in find(norn.ask("v2/alerts"), "alertname"):
        yield "Grafana's Alertmanager data source does not show Watchdog"


def dashboard_faults(norn: Server, prometheus: Server, remaining: dict[str, Object], pod: str) -> Iterator[str]:
    """Removes the dashboards that pass from `remaining`."""
    # The first workload may be a Job that has ended, so Norn's StatefulSet is chosen.
    preferred = {NAMESPACE, pod, pod.rpartition("-")[0]}
    for name, dashboard in list(remaining.items()):
        end = int(time.time())
        ours, theirs = (panel_labels(one, dashboard, preferred, end) for one in (norn, prometheus))
        wrong = [query for query, labels in theirs.items() if query not in ours or labels - ours[query]]
        yield from (f"{name}: {query} has labels {ours.get(query)}, in Prometheus {theirs[query]}" for query in wrong)
        if not theirs and not MAY_BE_EMPTY.match(name):
            yield f"{name} is empty in Prometheus"
        elif not wrong:
            print(f"{name}: {len(set(find(dashboard, 'expr')))} queries, with data {len(ours)}, in Prometheus {len(theirs)}")
            del remaining[name]


def autoscaler_faults(norn: Server, prometheus: Server, package: Path, pod: str) -> Iterator[str]:
    adapter = files(render(package, STACK / "values-adapter.yaml"))["config.yaml"].replace('"eu|"', '"test|"')
    for rule in yaml.safe_load(adapter)["rules"]:
        ours, theirs = (adapter_metrics(one, rule, NAMESPACE, pod) for one in (norn, prometheus))
        if not ours or ours != theirs:
            yield f"the Adapter gets {ours}, from Prometheus {theirs}"
    query = next(find(parse((STACK / "values-keda.yaml").read_text()), "query"))
    values = keda_values(norn, query.replace("shop", NAMESPACE).replace("web", "kube-state-metrics"))
    if len(values) != 1 or not values[0] > 0:
        yield f"KEDA gets {values}, expected one positive value"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("package", type=Path, help="what `.ci/release stack` built")
    parser.add_argument("prometheus", help="the program, version 3")
    parser.add_argument("--job", action="append", default=[], help="a further job that must have targets")
    parser.add_argument("--etcd", type=lambda path: Path(path).resolve(), help="folder with ca.crt, tls.crt and tls.key for etcd")
    options, arguments = parser.parse_known_args()
    if not os.environ.get("KUBECONFIG"):
        sys.exit("KUBECONFIG is not set: name a test cluster with it")
    expected = JOBS.union(options.job, ["kube-etcd"] if options.etcd else [])
    with installed(options.package, options.etcd, arguments) as norn:
        objects = parse(run("helm", "get", "manifest", "stack", "-n", NAMESPACE))
        eventually("Norn's targets are up", lambda: target_faults(norn, expected))
        token = kubectl(
            "create", "token", "norn-scraper" if "norn-scraper" in specs(objects, "ServiceAccount") else "norn"
        ).strip()
        jobs = [scrape_job(target, objects, token, options.etcd) for target in targets(norn)]
        with prometheus_beside(options.prometheus, jobs, objects) as prometheus:
            eventually("Prometheus's targets are up", lambda: target_faults(prometheus, expected))
            eventually("Prometheus has history", lambda: history_faults(prometheus))
            eventually(f"{len(list(find(objects, 'expr')))} rules evaluate", lambda: rule_faults(norn, prometheus))
            assert "kube-system" in norn.values("kube_namespace_created", "namespace"), "the enforced label overwrote namespaces"
            pod = min(norn.values('up{job="norn"}', "pod"))
            remaining = dashboards(objects)
            eventually("dashboards have data", lambda: dashboard_faults(norn, prometheus, remaining, pod))
            eventually("autoscalers get values", lambda: autoscaler_faults(norn, prometheus, options.package, pod))
            eventually("alerts agree", lambda: alert_faults(norn, prometheus))
            failed = norn.values("prometheus_rule_evaluation_failures_total > 0", "rule_group")
            assert not failed, f"evaluations failed in {failed}"
    print("stack: 1 passed, 0 failed")


if __name__ == "__main__":
    main()
