"""Replays the requests that Grafana, Prometheus Adapter and KEDA derive from their rendered configuration."""

import json
import re
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from dataclasses import dataclass
from typing import Any

from stack_test import Object, find

# What Grafana computes for a scrape interval of 30 s.
GRAFANA_VARIABLES = {"__rate_interval": "2m", "__interval": "30s", "__range": "5m"}


@dataclass
class Server:
    url: str

    def ask(self, path: str, parameters: Object | None = None, method: str = "GET") -> Any:
        form = urllib.parse.urlencode(parameters or {})
        url, body = (f"{self.url}/api/{path}?{form}", None) if method == "GET" else (f"{self.url}/api/{path}", form.encode())
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body, timeout=120) as response:
                answer = json.load(response)
        except urllib.error.HTTPError as error:
            sys.exit(f"{self.url}: {path} {parameters}: {error.code} {error.read().decode()}")
        return answer["data"] if path.startswith("v1/") else answer

    def values(self, query: str, label: str) -> set[str]:
        return {one["metric"].get(label, "") for one in self.ask("v1/query", {"query": query})["result"]}


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$(?:\{([a-z_]\w*)\}|([a-z_]\w*))", lambda found: variables[found[1] or found[2]], text)


def choose_variables(server: Server, dashboard: Object, preferred: set[str]) -> dict[str, str]:
    """Chooses "All" where it is offered, else a preferred value or the first."""
    chosen = dict(GRAFANA_VARIABLES)
    for variable in (one for one in dashboard["templating"]["list"] if one["type"] == "query"):
        query = variable["query"] if isinstance(variable["query"], str) else variable["query"]["query"]
        selector, label = expand(query, chosen).removeprefix("label_values(").removesuffix(")").rsplit(",", 1)
        now = int(time.time())
        values = server.ask(f"v1/label/{label.strip()}/values", {"match[]": selector, "start": now - 3600, "end": now})
        if variable.get("includeAll"):
            chosen[variable["name"]] = variable.get("allValue") or "|".join(values)
        else:
            chosen[variable["name"]] = min(preferred.intersection(values) or values, default="")
    return chosen


def panel_labels(server: Server, dashboard: Object, preferred: set[str], end: int) -> dict[str, set[str]]:
    """Returns the label names in the answer of each query that has data."""
    variables = choose_variables(server, dashboard, preferred)
    labels = {}
    for target in (one for targets in find(dashboard, "targets") for one in targets if one.get("expr")):
        path, times = (
            ("query", {"time": end}) if target.get("instant") else ("query_range", {"start": end - 60, "end": end, "step": 30})
        )
        query = {"query": expand(target["expr"], variables), **times}
        if result := server.ask(f"v1/{path}?partial_response=true", query, "POST")["result"]:
            labels[target["expr"]] = {name for series in result for name in series["metric"]}
    return labels


def adapter_metrics(server: Server, rule: Object, namespace: str, pod: str) -> set[str]:
    """Returns the metrics for which an autoscaler would get a value of the pod."""
    listed = server.ask("v1/series", {"match[]": rule["seriesQuery"], "start": f"{time.time() - 60:.3f}"})
    query = (
        rule["metricsQuery"].replace("<<.GroupBy>>", "pod").replace("<<.LabelMatchers>>", f'namespace="{namespace}",pod="{pod}"')
    )
    names = {series["__name__"] for series in listed}
    return {name for name in names if server.values(query.replace("<<.Series>>", name), "pod") == {pod}}


def keda_values(server: Server, query: str) -> list[float]:
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return [float(one["value"][1]) for one in server.ask("v1/query", {"query": query, "time": now})["result"]]
