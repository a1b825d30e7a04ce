"""The queries. Times are in seconds."""

from collections.abc import Mapping
from dataclasses import dataclass

from harness.client import api_url

from .files import Files, fill_in, one_line

HOUR = 3600
DAY = 24 * HOUR


@dataclass(frozen=True)
class Query:
    name: str
    expression: str
    # The length of a graph or of a list's range.
    seconds: int = 0
    step: int = 30
    # For a list, its path in the API. The expression is then its selector.
    path: str = ""

    def url(self, server: str, end: float, graph_parameters: Mapping[str, str]) -> str:
        if self.path:
            return api_url(server, self.path, start=end - self.seconds, end=end, **{"match[]": self.expression})
        if not self.seconds:
            return api_url(server, "query", query=self.expression, time=end)
        # Grafana aligns a range to its step.
        end = int(end) // self.step * self.step
        times = {"start": end - self.seconds, "end": end, "step": self.step}
        return api_url(server, "query_range", query=self.expression, **times, **graph_parameters)


def rules(files: Files) -> list[Query]:
    return [Query(rule.get("record") or rule["alert"], one_line(rule["expr"])) for rule in files.rules()]


def panels(files: Files, variables: Mapping[str, str], dashboard: str = "") -> list[Query]:
    """Returns the distinct queries of one dashboard or of all, over an hour."""
    found: dict[tuple[str, bool], Query] = {}
    for panel in files.panels:
        if dashboard and panel.dashboard != dashboard:
            continue
        expression = fill_in(panel.expression, variables)
        name = f"{panel.dashboard} {len(found) + 1}"
        found.setdefault((expression, panel.is_instant), Query(name, expression, 0 if panel.is_instant else HOUR))
    return list(found.values())


WINDOWS = [Query(f"[{window}]", f"sum(rate(apiserver_request_total[{window}]))") for window in ("1h", "3d")]

# Grafana's step for 30 days is an hour, and its $__rate_interval is a scrape interval longer.
CPU = 'rate(container_cpu_usage_seconds_total{cluster="prod"}[61m])'
POD_INFO = "topk by (cluster, namespace, pod) (1, max by (cluster, namespace, pod, node) (kube_pod_info))"
MONTH_GRAPHS = {
    "sum of rates": f"sum by (namespace) ({CPU})",
    "join with kube_pod_info": f"sum by (node) ({CPU} * on (cluster, namespace, pod) group_left (node) {POD_INFO})",
    "sum of a gauge": 'sum by (namespace) (container_memory_working_set_bytes{cluster="prod"})',
    "one app by pod": 'sum by (pod) (rate(container_cpu_usage_seconds_total{cluster="prod",container="app-0"}[61m]))',
    "classic quantile": "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[61m])))",
    "native quantile": "histogram_quantile(0.9, sum(rate(rpc_duration_seconds[61m])))",
    "topk": f"topk(5, {CPU})",
}
MONTH_INSTANTS = {
    "sum of increase": 'sum by (code) (increase(http_requests_total{cluster="prod"}[30d]))',
    "avg_over_time": "avg by (container) (avg_over_time(container_memory_working_set_bytes[30d]))",
    "quantile_over_time": "max by (container) (quantile_over_time(0.95, container_memory_working_set_bytes[30d]))",
    "native increase": "histogram_quantile(0.9, sum(increase(rpc_duration_seconds[30d])))",
    "subquery of a sum": 'max_over_time(sum by (namespace) (rate(http_requests_total{cluster="prod"}[5m]))[30d:5m])',
    "subquery by pod, [30d:1m]": "max by (container) (max_over_time(rate(container_cpu_usage_seconds_total[5m])[30d:1m]))",
}
MONTH_LISTS = {
    "label/namespace/values": 'kube_pod_info{cluster="prod"}',
    "label/pod/values": 'kube_pod_info{cluster="prod",namespace="team-0"}',
    "series": 'kube_pod_info{cluster="prod",namespace="team-0"}',
}
MONTH = [
    *(Query(f"graph: {name}", expression, 30 * DAY, HOUR) for name, expression in MONTH_GRAPHS.items()),
    *(Query(f"instant: {name}", expression) for name, expression in MONTH_INSTANTS.items()),
    *(Query(f"list: {path}", selector, 30 * DAY, path=path) for path, selector in MONTH_LISTS.items()),
]
MEMORY = [
    Query("subquery over 7 days of hourly jobs", "max by (app) (max_over_time(rate(job_cpu_seconds_total[5m])[7d:5m]))"),
    Query("30-day graph: join with kube_pod_info", MONTH_GRAPHS["join with kube_pod_info"], 30 * DAY, HOUR),
]
