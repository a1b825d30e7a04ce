"""The list of targets, which have the discovered labels of Kubernetes pods. Scrapes are too rare to count."""

import functools
import json
import time

from harness import client
from harness.systems import System
from workload.targets import Targets, make_pages

from .answers import Answer, count_items
from .inputs import make_data, make_pod_labels
from .lineup import Settings, start_lineup
from .trial import Group, Requests, Trial

ROW = "status/targets"
DISCOVERED_LABELS = 20
INTERVAL_SECONDS = 24 * 3600


def get_targets(system: System, _: int = 0) -> bytes:
    return client.get(f"{system.url}/api/v1/targets")


def read_targets(body: bytes) -> Answer:
    return count_items(target["labels"] for target in json.loads(body)["data"]["activeTargets"])


def has_targets(system: System, count: int) -> bool:
    return len(read_targets(get_targets(system))) == count


def measure(trial: Trial) -> None:
    count = trial.choose(20, 2000)
    data = make_data(trial, round(time.time() * 1000), "pods")
    for number in range(count):
        discovered = {f"__meta_kubernetes_pod_label_number_{label}": data.word(12) for label in range(DISCOVERED_LABELS)}
        data.target(0, instance=f"target-{number}", **make_pod_labels(data, number), **discovered).constant("up")
    config = Targets(trial.lab, make_pages(data), INTERVAL_SECONDS).make_config()
    timed = start_lineup(trial, Settings(config=config, victoria_config=config)).timed
    for system in timed:
        system.wait("all targets", functools.partial(has_targets, system, count))
    trial.settle(timed)
    trial.time_requests(ROW, timed, Requests(get_targets, read_targets))


GROUP = Group([ROW], measure)
