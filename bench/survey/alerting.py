"""Silences and alerts through Alertmanager's API. No receiver is notified."""

import functools
import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from harness import client, systems
from harness.systems import System

from .answers import Answer, count_items
from .inputs import make_data, make_pod_labels
from .lineup import Settings, for_each, start_lineup
from .trial import Group, Requests, Trial

ROWS = ["silences/list", "silences/new", "alerts/post", "alerts/list", "alerts/groups"]
# The wait keeps the first notifications out of the measured time.
CONFIG = {"route": {"receiver": "none", "group_by": ["namespace"], "group_wait": "1h"}, "receivers": [{"name": "none"}]}
JSON = {"Content-Type": "application/json"}
# As many as Prometheus sends at once.
ALERTS_PER_POST = 64
NEW_SILENCES_PER_TURN = 10
LOADING_THREADS = 8
# One alert in this many is silenced.
SILENCED_SHARE = 10


def format_time(hours_from_now: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3600 * hours_from_now))


def get(system: System, path: str) -> bytes:
    return client.get(f"{system.url}/api/v2/{path}")


def post(system: System, path: str, content: object) -> bytes:
    return client.get(f"{system.url}/api/v2/{path}", json.dumps(content).encode(), JSON)


def create_silence(system: System, pod: str) -> bytes:
    matchers = [{"name": name, "value": value, "isRegex": False} for name, value in (("alertname", "DiskFull"), ("pod", pod))]
    times = {"startsAt": format_time(0), "endsAt": format_time(2)}
    return post(system, "silences", {"matchers": matchers, **times, "createdBy": "maintenance", "comment": "planned"})


def create_silences(system: System, pods: Sequence[str]) -> None:
    system.wait("the Alertmanager", lambda: get(system, "silences"))
    with ThreadPoolExecutor(LOADING_THREADS) as threads:
        list(threads.map(functools.partial(create_silence, system), pods))


def read_silences(body: bytes) -> Answer:
    return count_items(sorted(matcher["value"] for matcher in silence["matchers"]) for silence in json.loads(body))


def read_alerts(body: bytes) -> Answer:
    return count_items((alert["labels"], alert["status"]["state"]) for alert in json.loads(body))


def read_groups(body: bytes) -> Answer:
    return count_items((group["labels"], len(group["alerts"])) for group in json.loads(body))


def measure(trial: Trial) -> None:
    config = trial.lab.home / "alertmanager.yml"
    config.write_text(json.dumps(CONFIG))
    own = start_lineup(trial, Settings(peers=[], role_flags={"alertmanager": [f"--alertmanager.config-file={config}"]})).timed
    timed = [systems.alertmanager(trial.lab, trial.args.peers, config), *own]
    count = trial.choose(100, 3000)
    data = make_data(trial, 0, "pods")
    label_sets = [make_pod_labels(data, number) | {"alertname": "DiskFull"} for number in range(count)]
    silenced = [data.word(20) if number % SILENCED_SHARE else labels["pod"] for number, labels in enumerate(label_sets)]
    for_each(timed, lambda system: create_silences(system, silenced))
    trial.settle(timed)
    list_silences, new_silence, post_alerts, list_alerts, list_groups = ROWS
    trial.time_requests(list_silences, timed, Requests(lambda system, _: get(system, "silences"), read_silences))
    new = Requests(
        lambda system, _: create_silence(system, data.word(20)),
        lambda body: count_items(json.loads(body)),
        count_per_turn=NEW_SILENCES_PER_TURN,
    )
    trial.time_requests(new_silence, timed, new)
    if not any(row.startswith("alerts/") for row in trial.rows):
        return
    alerts = [
        {"labels": labels, "annotations": {"summary": "The disk is full."}, "endsAt": format_time(1)} for labels in label_sets
    ]
    batches = [alerts[first : first + ALERTS_PER_POST] for first in range(0, count, ALERTS_PER_POST)]
    for_each(timed, lambda system: [post(system, "alerts", batch) for batch in batches])
    trial.settle(timed)
    # A ruler sends its firing alerts again and again. The response is empty, so the lists check what was stored.
    whole = batches[:-1]
    again = Requests(lambda system, number: post(system, "alerts", whole[number % len(whole)]), lambda _: {"accepted": 1})
    trial.time_requests(post_alerts, timed, again)
    trial.time_requests(list_alerts, timed, Requests(lambda system, _: get(system, "alerts"), read_alerts))
    trial.time_requests(list_groups, timed, Requests(lambda system, _: get(system, "alerts/groups"), read_groups))


GROUP = Group(ROWS, measure)
