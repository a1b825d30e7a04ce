"""Rules that the systems evaluate by themselves, and their lists of rules and alerts."""

import json
import signal
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness import client
from harness.systems import System
from workload.kubernetes import PAGE_BYTES
from workload.samples import MINUTE

from .answers import Answer, count_items
from .inputs import PODS_PER_APP, add_pods, make_data, write_samples
from .lineup import Settings, flush_victoria, leave_out, start_lineup, wait_for_number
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
VMALERT_FLUSH_SECONDS = 2


def make_groups(apps: int, interval: str) -> list[dict[str, Any]]:
    """Each app has a recording rule, and an alert that fires for all its pods."""
    groups = []
    for first in range(0, apps, APPS_PER_GROUP):
        rules: list[dict[str, Any]] = []
        for app in range(first, first + APPS_PER_GROUP):
            rules.append({"record": RECORDED, "expr": f'sum by (job, pod) (rate(cpu_seconds_total{{job="app-{app}"}}[5m]))'})
            notes = {"labels": {"severity": "warning"}, "annotations": {"summary": "{{ $labels.pod }} uses {{ $value }} bytes."}}
            rules.append({"alert": f"MemoryInUse{app}", "expr": f'memory_bytes{{job="app-{app}"}} > 0', **notes})
        groups.append({"name": f"apps-{first}", "interval": interval, "rules": rules})
    return groups


def start_vmalert(victoria: System, peers: str, rule_file: Path, *own_flags: str) -> None:
    address = victoria.lab.address()
    urls = [f"-{purpose}.url={victoria.url}" for purpose in ("datasource", "remoteWrite")]
    flags = [f"-httpListenAddr={address}", f"-rule={rule_file}", "-notifier.blackhole", *urls, *own_flags]
    victoria.serve("vmalert", address, [f"{peers}/vmalert", *flags])
    victoria.wait_ready()


def get_status(system: System, path: str) -> bytes:
    return client.get(f"{system.urls.get('vmalert', system.url)}/api/v1/{path}")


def read_rules(body: bytes) -> Answer:
    groups = json.loads(body)["data"]["groups"]
    return count_items((group["name"], rule["name"], rule["type"]) for group in groups for rule in group["rules"])


def read_alerts(body: bytes) -> Answer:
    alerts = json.loads(body)["data"]["alerts"]
    return count_items((alert["labels"]["alertname"], alert["labels"]["pod"], alert["state"]) for alert in alerts)


def stop_evaluations(trial: Trial, everyone: Sequence[System], rule_file: Path, apps: int) -> None:
    """Gives the groups a long interval, since evaluations would hide the cost of the lists. The alerts keep firing."""
    groups = make_groups(apps, "24h")
    rule_file.write_text(json.dumps({"groups": groups}))
    for system in leave_out(everyone, "victoria"):
        for process in system.running.values():
            process.send_signal(signal.SIGHUP)
    # A group with another interval is new to vmalert, so it must evaluate each once more.
    victoria = next(system for system in everyone if system.name == "victoria")
    victoria.stop("vmalert")
    own_file = victoria.file("rules.yml", {"groups": [group | {"eval_alignment": False} for group in groups]})
    start_vmalert(victoria, trial.args.peers, own_file, "-group.maxStartDelay=1s")
    victoria.wait("alerts", lambda: len(read_alerts(get_status(victoria, "alerts"))) == apps * PODS_PER_APP)


def measure(trial: Trial) -> None:
    apps = trial.choose(10, 500)
    pods = apps * PODS_PER_APP
    rule_file = trial.lab.home / "rules.yml"
    rule_file.write_text(json.dumps({"groups": make_groups(apps, f"{INTERVAL_SECONDS}s")}))
    timed = start_lineup(trial, Settings(config={"rule_files": [str(rule_file)]})).timed
    data = make_data(trial, round(time.time() * 1000) // 30_000 * 30_000, "pods")
    start = data.end - 10 * MINUTE
    for pod in add_pods(data, pods, start):
        pod.counter("cpu_seconds_total", 0.05, 1e-6)
        pod.gauge("memory_bytes", 2e8, PAGE_BYTES)
    write_samples(timed, data, make_data(trial, data.end, "histograms"), start)
    flush_victoria(timed)
    start_vmalert(next(system for system in timed if system.name == "victoria"), trial.args.peers, rule_file)
    for system in timed:
        wait_for_number(system, f"count({RECORDED})", pods)
    seconds = trial.time_background(timed, MEASURED_SECONDS)
    end = time.time()
    # vmalert rounds its time down to the interval, and sends its results later.
    time.sleep(INTERVAL_SECONDS + VMALERT_FLUSH_SECONDS)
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
    stop_evaluations(trial, timed, rule_file, apps)
    trial.settle(timed)
    trial.time_requests(RULES_ROW, timed, Requests(lambda system, _: get_status(system, "rules"), read_rules))
    trial.time_requests(ALERTS_ROW, timed, Requests(lambda system, _: get_status(system, "alerts"), read_alerts))


GROUP = Group([EVALUATION_ROW, RULES_ROW, ALERTS_ROW], measure)
