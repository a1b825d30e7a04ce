"""The data sets other than kube-prometheus's, and the list of all."""

import re
from collections.abc import Callable
from itertools import product
from typing import NamedTuple

from .files import Files
from .kubernetes import BOUNDS, CPU_MODES, HISTORY, PAGE_BYTES, api_servers, kubernetes
from .samples import DAY, HOUR, MINUTE, Data, Target

PODS = 100
NODES = 20
MESH_WORKLOADS = 30
MESH_BOUNDS = [0.5, 1, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000, 3e5, 6e5, 18e5, 36e5]
# The label sets of the node exporter's metrics, by the first prefix that fits.
NODE_LABELS: dict[str, list[dict[str, str]]] = {
    "node_cpu_seconds": [{"cpu": str(cpu), "mode": mode} for cpu, mode in product(range(8), CPU_MODES)],
    "node_cpu_guest": [{"cpu": str(cpu), "mode": mode} for cpu, mode in product(range(8), ["user", "nice"])],
    **{prefix: [{"cpu": str(cpu)} for cpu in range(8)] for prefix in ("node_cpu", "node_schedstat", "node_softnet")},
    "node_disk": [{"device": f"nvme{number}n1"} for number in range(2)],
    "node_network": [{"device": device} for device in ("lo", "eth0", "eth1", "docker0")],
    "node_filesystem": [{"device": "/dev/nvme0n1p1", "fstype": "xfs", "mountpoint": mount} for mount in ("/", "/boot", "/var")],
    "node_hwmon_chip": [{"chip": "platform_coretemp_0", "chip_name": "coretemp"}],
    "node_hwmon": [{"chip": "platform_coretemp_0", "sensor": f"temp{number}"} for number in range(4)],
    "node_scrape": [{"collector": f"collector{number}"} for number in range(45)],
    "": [{}],
}


def month(data: Data, _: Files) -> None:
    """100 pods at a time for 30 days, which live six hours on average; each has ten series, and every fifth a native histogram.

    In the last week there are also 100 jobs at a time that live for an hour.
    """
    for number in data.scaled(PODS):
        app = f"app-{number // 4}"
        for start, end in data.lives(data.end - 30 * DAY, data.end, 6 * HOUR):
            name = f"{app}-{data.word(10)}-{data.word(5)}"
            pod = data.target(start, MINUTE, namespace=f"team-{number // 4 % 5}", pod=name).part(0, end)
            node = f"ip-10-0-1-{data.random.randrange(PODS // 10)}"
            pod.constant("kube_pod_info", job="kube-state-metrics", node=node, created_by_name=app, uid=data.hex(32))
            container = pod.part(job="kubelet", container=app, instance=node, name=data.hex(64))
            container.counter("container_cpu_usage_seconds_total", 0.05, 1e-6)
            container.gauge("container_memory_working_set_bytes", 2e8, PAGE_BYTES)
            server = pod.part(job=app, instance=f"10.2.{data.random.randrange(256)}.{data.random.randrange(256)}:8080")
            server.counter("http_requests_total", 10, code="200")
            server.counter("http_requests_total", 0.01, code="500")
            server.histogram("http_request_duration_seconds", 10, [0.1, 1])
            if number % 5 == 0:
                server.native_histogram("rpc_duration_seconds", 10)
        for start in range(data.end - 7 * DAY, data.end, HOUR):
            job = data.target(start, 2 * MINUTE, app=f"app-{number % 10}", pod=f"job-{number}-{start // 1000}")
            job.part(0, start + HOUR).counter("job_cpu_seconds_total", 0.5, 0.01)


def node(data: Data, files: Files) -> None:
    """20 node exporters, with every metric that the dashboards name."""
    data.variables = {"job": "node", "node": "host-1:9100"}
    queries = " ".join(panel.expression for panel in files.panels)
    names = sorted(set(re.findall(r"\b((?:node|process)_\w+)\{", queries)))
    counters = set(re.findall(r"rate\((\w+)", queries))
    for number in data.scaled(NODES):
        exporter = data.target(data.end - HISTORY, job="node", instance=f"host-{number}:9100")
        for name in names:
            for labels in next(label_sets for prefix, label_sets in NODE_LABELS.items() if name.startswith(prefix)):
                if name in counters:
                    exporter.counter(name, 10, 0.01 if "seconds" in name else 1, **labels)
                elif name.endswith("_bytes"):
                    exporter.gauge(name, 1e9, PAGE_BYTES, **labels)
                else:
                    exporter.gauge(name, 100, **labels)


def istio(data: Data, _: Files) -> None:
    """A mesh of 30 workloads, each of which calls three others. Both sidecars report a call, and pods are replaced."""
    data.variables = {
        "namespace": "team-1",
        "workload": "app-1",
        "service": "app-1.team-1.svc.cluster.local",
        "qrep": "destination",
    }
    workloads = data.scaled(MESH_WORKLOADS)
    calls = [(source, (source + distance) % len(workloads)) for source in workloads for distance in (1, 4, 9)]
    for number in workloads:
        for start, end in data.lives(data.end - HISTORY, data.end + HOUR, 6 * HOUR):
            pod = f"app-{number}-{data.word(10)}-{data.word(5)}"
            sidecar = data.target(start, job="envoy-stats", namespace=f"team-{number % 5}", pod=pod).part(0, end)
            for source, destination in sorted(set(calls)):
                if source == number:
                    mesh_call(sidecar.part(reporter="source"), source, destination)
                if destination == number:
                    mesh_call(sidecar.part(reporter="destination"), source, destination)


def mesh_call(sidecar: Target, source: int, destination: int) -> None:
    labels = {"destination_service": f"app-{destination}.team-{destination % 5}.svc.cluster.local", "response_flags": "-"}
    labels["connection_security_policy"] = "mutual_tls" if sidecar.labels["reporter"] == "destination" else "unknown"
    for side, number in (("source", source), ("destination", destination)):
        app, namespace = f"app-{number}", f"team-{number % 5}"
        labels |= {f"{side}_{name}": app for name in ("workload", "app", "canonical_service")}
        labels |= {f"{side}_workload_namespace": namespace, f"{side}_version": "v1", f"{side}_cluster": "Kubernetes"}
        labels[f"{side}_principal"] = f"spiffe://cluster.local/ns/{namespace}/sa/{app}"
    call = sidecar.part(**labels)
    call.counter("istio_tcp_sent_bytes_total istio_tcp_received_bytes_total", 1e4, request_protocol="tcp")
    for code, rate in (("200", 20), ("503", 0.05)):
        response = call.part(request_protocol="http", response_code=code)
        response.counter("istio_requests_total", rate)
        for name in ("request_duration_milliseconds", "request_bytes", "response_bytes"):
            response.histogram(f"istio_{name}", rate, MESH_BOUNDS)


def slo(data: Data, files: Files) -> None:
    """Three days of API servers and of a service whose pods are replaced, and 30 days of what the rules read that long."""
    api_servers(data, "apiserver_request_duration_seconds", [0.4])
    for _ in data.scaled(10):
        for start, end in data.lives(data.end - 3 * DAY - HOUR, data.end + HOUR, DAY):
            pod = data.target(start, job="myservice", pod=f"myservice-{data.word(10)}-{data.word(5)}").part(0, end)
            for code, rate in (("200", 20), ("429", 0.01), ("500", 0.01)):
                pod.histogram("http_request_duration_seconds", rate, BOUNDS, code=code)
    read_for_a_month = {name for rule in files.rules() for name in re.findall(r"([\w:]+)\{[^}]*\}\[30d\]", rule["expr"])}
    for rule in files.rules():
        if rule.get("record") in read_for_a_month:
            results = data.target(data.end - 30 * DAY, **rule.get("labels", {})).part(0, data.end - MINUTE)
            results.gauge(rule["record"], 0.001, 1e-12)


class DataSet(NamedTuple):
    build: Callable[[Data, Files], None]
    # What `measure` runs by default.
    suites: list[str]


DATA_SETS = {
    "kubernetes": DataSet(kubernetes, ["rules", "panels", "windows"]),
    "month": DataSet(month, ["month", "memory"]),
    "node": DataSet(node, ["panels"]),
    "istio": DataSet(istio, ["panels"]),
    "slo": DataSet(slo, ["rules"]),
}
