"""Rules that the systems evaluate by themselves, and their lists of rules and alerts."""

import json
import time
from typing import Any

from harness import client
from harness.systems import System
from workload.kubernetes import PAGE_BYTES
from workload.samples import MINUTE

from .answers import Answer, count_items
from .inputs import PODS_PER_APP, add_pods, make_data, write_samples
from .lineup import Settings, flush_victoria, start_lineup, wait_for_number
from .trial import Group, Requests, Trial, note_failure

EVALUATION_ROW = "rules/evaluation"
RULES_ROW = "status/rules"
ALERTS_ROW = "status/alerts"
INTERVAL_SECONDS = 5
MEASURED_SECONDS = 2 * INTERVAL_SECONDS
RULES_PER_APP = 2
APPS_PER_GROUP = 5
RECORDED = "pod:cpu_seconds:rate5m"
# vmalert evaluates for a time this long ago.
VMALERT_DELAY_SECONDS = 30


def make_groups(apps: int) -> list[dict[str, Any]]:
    """Each app has a recording rule, and an alert that fires for all its pods."""
    groups = []
    for first in range(0, apps, APPS_PER_GROUP):
        rules: list[dict[str, Any]] = []
        for app in range(first, first + APPS_PER_GROUP):
            rules.append({"record": RECORDED, "expr": f'sum by (job, pod) (rate(cpu_seconds_total{{job="app-{app}"}}[5m]))'})
            notes = {"labels": {"severity": "warning"}, "annotations": {"summary": "{{ $labels.pod }} uses {{ $value }} bytes."}}
            rules.append({"alert": f"MemoryInUse{app}", "expr": f'memory_bytes{{job="app-{app}"}} > 0', **notes})
        groups.append({"name": f"apps-{first}", "interval": f"{INTERVAL_SECONDS}s", "rules": rules})
    return groups


def start_vmalert(victoria: System, peers: str, rule_file: str) -> None:
    address = victoria.lab.address()
    urls = [f"-{purpose}.url={victoria.url}" for purpose in ("datasource", "remoteWrite")]
    flags = [f"-httpListenAddr={address}", f"-rule={rule_file}", "-notifier.blackhole", *urls]
    victoria.serve("vmalert", address, [f"{peers}/vmalert", *flags])
    victoria.wait_ready()


def get_status(system: System, path: str) -> bytes:
    return client.get(f"{system.urls.get('vmalert', system.url)}/api/v1/{path}")


def read_rules(body: bytes) -> Answer:
    groups = json.loads(body)["data"]["groups"]
    return count_items((group["name"], rule["name"], rule["health"]) for group in groups for rule in group["rules"])


def read_alerts(body: bytes) -> Answer:
    alerts = json.loads(body)["data"]["alerts"]
    return count_items((alert["labels"]["alertname"], alert["labels"]["pod"], alert["state"]) for alert in alerts)


def measure(trial: Trial) -> None:
    apps = trial.choose(10, 500)
    pods = apps * PODS_PER_APP
    rule_file = trial.lab.home / "rules.yml"
    rule_file.write_text(json.dumps({"groups": make_groups(apps)}))
    timed = start_lineup(trial, Settings(config={"rule_files": [str(rule_file)]})).timed
    data = make_data(trial, round(time.time() * 1000) // 30_000 * 30_000, "pods")
    start = data.end - 10 * MINUTE
    for pod in add_pods(data, pods, start):
        pod.counter("cpu_seconds_total", 0.05, 1e-6)
        pod.gauge("memory_bytes", 2e8, PAGE_BYTES)
    write_samples(timed, data, make_data(trial, data.end, "histograms"), start)
    flush_victoria(timed)
    start_vmalert(next(system for system in timed if system.name == "victoria"), trial.args.peers, str(rule_file))
    for system in timed:
        wait_for_number(system, f"count({RECORDED})", pods)
    seconds = trial.time_background(timed, MEASURED_SECONDS)
    end = time.time()
    trial.time_requests(RULES_ROW, timed, Requests(lambda system, _: get_status(system, "rules"), read_rules))
    trial.time_requests(ALERTS_ROW, timed, Requests(lambda system, _: get_status(system, "alerts"), read_alerts))
    time.sleep(max(0, end + INTERVAL_SECONDS - time.time()))
    flush_victoria(timed)
    failures: dict[str, str] = {}
    answers: dict[str, Answer] = {}
    for system in timed:
        with note_failure(failures, system.name):
            at = round(end - (VMALERT_DELAY_SECONDS if system.name == "victoria" else 0), 3)
            recorded = system.number(f"sum(count_over_time({RECORDED}[{MEASURED_SECONDS}s]))", time=at, nocache=1)
            answers[system.name] = {"recorded samples": recorded} if recorded else {}
    evaluations = apps * RULES_PER_APP * MEASURED_SECONDS / INTERVAL_SECONDS
    trial.record(EVALUATION_ROW, {name: total / evaluations for name, total in seconds.items()}, answers, failures, ["victoria"])


GROUP = Group([EVALUATION_ROW, RULES_ROW, ALERTS_ROW], measure)
