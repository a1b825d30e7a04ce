"""Reads rules and dashboards: rule files, PrometheusRule resources, Grafana's JSON, and ConfigMaps that hold such JSON."""

import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import yaml

OTHER_SYSTEMS = re.compile("windows|aix|darwin")
# What Grafana chooses for an hour of samples that are scraped every 30 s.
GRAFANA_VARIABLES = {"__rate_interval": "2m", "__interval": "30s", "__range": "1h"}


class Panel(NamedTuple):
    dashboard: str
    expression: str
    is_instant: bool


class Files:
    """What the files directly in some directories hold. Dashboards for other systems than Linux are left out."""

    def __init__(self, directories: Iterable[str]) -> None:
        self.groups: list[Any] = []
        self.panels: list[Panel] = []
        for path in (path for directory in directories for path in sorted(Path(directory).iterdir())):
            if path.suffix == ".json":
                self.add_dashboard(path.name, path.read_text())
            elif path.suffix in (".yml", ".yaml"):
                for document in filter(None, yaml.load_all(path.read_text(), yaml.CSafeLoader)):
                    self.add_document(document)

    def add_document(self, document: Any) -> None:
        self.groups += document.get("spec", document).get("groups", [])
        for item in document.get("items", []):
            self.add_document(item)
        for name, text in document.get("data", {}).items():
            if name.endswith(".json"):
                self.add_dashboard(name, text)

    def add_dashboard(self, name: str, text: str) -> None:
        def note_query(node: dict[str, Any]) -> None:
            if node.get("expr") and isinstance(node["expr"], str):
                self.panels.append(Panel(name.removesuffix(".json"), one_line(node["expr"]), bool(node.get("instant"))))

        if not OTHER_SYSTEMS.search(name):
            # The hook sees every object, however deep the rows and panels are nested.
            json.loads(text, object_hook=note_query)

    def rules(self) -> list[Any]:
        return [rule for group in self.groups for rule in group["rules"]]


def one_line(expression: str) -> str:
    return " ".join(re.sub(r"#.*", "", expression).split())


def fill_in(expression: str, variables: Mapping[str, str]) -> str:
    """Replaces Grafana's variables. After `=~`, the value of ~NAME wins over that of NAME, and a missing one means All."""
    known = {**GRAFANA_VARIABLES, **variables}

    def pattern(match: re.Match[str]) -> str:
        return '=~"' + known.get(f"~{match[1]}", known.get(match[1], ".*")) + '"'

    expression = re.sub(r'=~"\$\{?(\w+)\}?"', pattern, expression)
    return re.sub(r"\$\{?(\w+)\}?", lambda match: known.get(match[1], match[0]), expression)
