"""Checks and tests of files from the command line, which need no server. Their answer is that they accept the file."""

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from harness.systems import System
from workload.store import BEFORE
from workload.targets import make_pages

from .exposition import TextPage
from .inputs import add_pods, make_data
from .results import COMMAND
from .trial import Group, Requests, Trial, run_command

ROWS = [
    "commands/check-rules",
    "commands/check-manifests",
    "commands/check-config",
    "commands/check-metrics",
    "commands/test-rules",
]
RULES_PER_GROUP = 5


def write_yaml(trial: Trial, name: str, *documents: object) -> Path:
    path = trial.lab.home / name
    path.write_text(yaml.dump_all(documents, Dumper=yaml.CSafeDumper))
    return path


def make_group(app: str) -> dict[str, Any]:
    rules = []
    for number in range(RULES_PER_GROUP):
        expression = f'sum by (job) (rate(errors_total{{job="{app}"}}[5m])) > {number}'
        notes = {"labels": {"severity": "page"}, "annotations": {"summary": "{{ $labels.job }} has errors."}}
        rules.append({"alert": f"Errors_{app}_{number}", "expr": expression, "for": "5m", **notes})
    return {"name": app, "rules": rules}


def make_manifest(app: str) -> dict[str, Any]:
    resource = {"apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule"}
    return resource | {"metadata": {"name": app}, "spec": {"groups": [make_group(app)]}}


def make_job(app: str) -> dict[str, Any]:
    relabeling = [{"source_labels": ["__address__"], "regex": "(.+):[0-9]+", "target_label": "host"}]
    return {"job_name": app, "static_configs": [{"targets": [f"{app}.example:9100"]}], "relabel_configs": relabeling}


def make_test(app: str) -> dict[str, Any]:
    alert = {"exp_labels": {"job": app, "severity": "page"}, "exp_annotations": {"summary": f"{app} has errors."}}
    return {
        "interval": "1m",
        "input_series": [{"series": f'errors_total{{job="{app}"}}', "values": "0+600x30"}],
        "alert_rule_test": [{"eval_time": "20m", "alertname": f"Errors_{app}_0", "exp_alerts": [alert]}],
    }


def render_metrics(trial: Trial) -> bytes:
    data = make_data(trial, round(time.time() * 1000), "metrics")
    target = data.target(0, job="pods", instance="target")
    target.constant("up")
    # promtool's time grows with the square of a metric's series, so a larger page has more metrics instead.
    names = " ".join(f"cache{number}_bytes" for number in range(trial.choose(4, 400)))
    for pod in add_pods(data, 50, 0):
        target.part(pod=pod.labels["pod"]).gauge(names, 1e4)
    return make_pages(data, TextPage)[0].render(data.end)


def time_command(
    trial: Trial, row: str, words: Sequence[object], peers: Mapping[str, Sequence[object]], standard_input: bytes = b""
) -> None:
    """Takes the arguments of Norn, and those of each peer's program."""
    commands = {name: [f"{trial.args.peers}/{name}", *own] for name, own in peers.items()}
    for name in [COMMAND, COMMAND + BEFORE] if trial.args.before else [COMMAND]:
        commands[name] = [trial.find_binary(name), *words]
    requests = Requests(
        lambda system, _: run_command(*commands[system.name], standard_input=standard_input), lambda _: {"accepted": 1}
    )
    trial.time_requests(row, [System(trial.lab, name) for name in commands], requests)


def measure(trial: Trial) -> None:
    data = make_data(trial, 0, "apps")
    apps = [data.word(12) for _ in range(trial.choose(10, 2000))]
    check_rules, check_manifests, check_config, check_metrics, test_rules = ROWS

    rules = write_yaml(trial, "rules.yml", {"groups": [make_group(app) for app in apps[:500]]})
    words: list[object] = ["check", "rules", rules]
    time_command(trial, check_rules, words, {"promtool": words, "vmalert": ["-dryRun", f"-rule={rules}"]})

    # No peer reads PrometheusRule resources.
    time_command(trial, check_manifests, ["check", "rules", write_yaml(trial, "manifests.yml", *map(make_manifest, apps))], {})

    config = write_yaml(trial, "prometheus.yml", {"scrape_configs": [make_job(app) for app in apps[:500]]})
    words = ["check", "config", config]
    time_command(trial, check_config, words, {"promtool": words, "vmagent": ["-dryRun", f"-promscrape.config={config}"]})

    words = ["check", "metrics"]
    time_command(trial, check_metrics, words, {"promtool": words}, render_metrics(trial))

    tested = apps[: trial.choose(2, 20)]
    tested_rules = write_yaml(trial, "tested.yml", {"groups": [make_group(app) for app in tested]})
    tests = write_yaml(trial, "tests.yml", {"rule_files": [tested_rules.name], "tests": [make_test(app) for app in tested]})
    words = ["test", "rules", tests]
    time_command(trial, test_rules, words, {"promtool": words})


GROUP = Group(ROWS, measure)
