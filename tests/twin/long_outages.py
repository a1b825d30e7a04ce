"""Checks that kube-prometheus's recording rules make up for long outages; tests/README.md says how.

usage: PYTHONPATH=bench:tests python3 -m twin.long_outages NORN KUBE-PROMETHEUS/manifests
"""

import argparse
import math
import re
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Any

from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import System, standalone
from workload.files import Files
from workload.kubernetes import kubernetes
from workload.samples import MINUTE, Data

from .link import Link
from .setup import CATCH_UP_FLAG
from .twins import Mismatch, wait_until_none

RULER = "ruler-0"
# Samples are sent ahead of their time, so that no result depends on how soon they arrive. It is a whole interval of all series.
FEED_MS = 3 * MINUTE
# Sums differ in their last bits with the order in which their parts arrive.
RELATIVE_TOLERANCE = 1e-12

# The metric, all labels, and the time.
SampleKey = tuple[str, str, float]
Results = dict[SampleKey, float]


class Hub(LocalCluster):
    """A cluster whose rules read another one."""

    def __init__(self, lab: Lab, norn: str, name: str, source_address: str, config: Path) -> None:
        super().__init__(lab, norn, f"--config.prometheus-file={config}", name=name, ingesters=1, cluster={"shards": 2})
        self.link = Link(source_address)
        clusters = [{"name": "prod", "addresses": [self.link.address]}]
        self.sections["global"] = {"listen_address": lab.address(), "clusters": clusters}
        self.boot()
        self.start(RULER, CATCH_UP_FLAG)
        self.wait_ready()

    def list_shown_holes(self) -> dict[str, list[tuple[float, float]]]:
        holes: dict[str, list[tuple[float, float]]] = {}
        for group in self.ask("rules")["groups"]:
            for missing in group.get("missingResults", []):
                start, end = (datetime.fromisoformat(missing[key]).timestamp() for key in ("start", "end"))
                for rule in group["rules"]:
                    holes.setdefault(rule["name"], []).append((start - 1, end + 1))
        return holes

    def read_results(self, names: set[str], start: int, end: int) -> Results:
        query = f"{{__name__=~`{'|'.join(map(re.escape, names))}`}}[{end - start}s]"
        result = self.ask("query", query=query, time=end)["result"]
        return {
            (series["metric"]["__name__"], str(series["metric"]), at): float(value)
            for series in result
            for at, value in series["values"]
        }

    def find_unhealthy(self) -> Iterator[str]:
        groups = self.ask("rules")["groups"]
        if not groups:
            yield f"{self.name} has no rules"
        for rule in (rule for group in groups for rule in group["rules"] if rule["health"] != "ok"):
            yield f"{self.name}: {rule['name']} is {rule['health']} {rule.get('lastError', '')}"


def start_feeding(source: System, scale: float) -> None:
    now_ms = int(time.time() * 1000) // FEED_MS * FEED_MS
    data = Data(now_ms, scale)
    kubernetes(data, Files([]))

    def send(start_ms: int, end_ms: int) -> None:
        for _, request in data.hours(start_ms, end_ms):
            source.write(request)

    def keep_sending() -> None:
        for start_ms in range(now_ms + 2 * FEED_MS, sys.maxsize, FEED_MS):
            sleep_until((start_ms - FEED_MS) / 1000)
            send(start_ms, start_ms + FEED_MS)

    # The data set has results of rules until six minutes ago, which would hide a lack of new ones.
    send(now_ms - FEED_MS, now_ms + 2 * FEED_MS)
    threading.Thread(target=keep_sending, daemon=True).start()


def sleep_until(seconds: float) -> None:
    time.sleep(max(0, seconds - time.time()))


def find_differences(ours: Results, theirs: Results) -> Iterator[SampleKey]:
    for key in sorted({*ours, *theirs}):
        if key in ours and key in theirs:
            both = ours[key], theirs[key]
            if math.isclose(*both, rel_tol=RELATIVE_TOLERANCE) or all(map(math.isnan, both)):
                continue
        yield key


def describe_late_groups(groups: list[Any], differences: list[SampleKey], ours: Results, ended: int) -> Iterator[str]:
    """Times are seconds after the end of the outage."""
    for group in groups:
        names = {rule["name"] for rule in group["rules"]}
        keys = [key for key in differences if key[0] in names]
        if not keys:
            continue
        missing = sum(key not in ours for key in keys)
        times = sorted({at - ended for _, _, at in keys})
        errors = [rule["lastError"] for rule in group["rules"] if rule.get("lastError")]
        yield (
            f"{group['name']}: {missing} samples missing and {len(keys) - missing} wrong, "
            f"at {len(times)} times from {times[0]:+.0f} to {times[-1]:+.0f} s; "
            f"last evaluation {group['lastEvaluation']}, late input {group.get('lateInput')}, first error {errors[:1]}"
        )


def check_recovery(hub: Hub, undisturbed: Hub, read: Callable[[Hub, int], Results], ended: int) -> bool:
    def compare(end: int) -> list[str]:
        heading = f"{hub.name} at {time.strftime('%T')}, {time.time() - ended:.0f} s after the outage"
        ours = read(hub, end)
        theirs = read(undisturbed, end)
        holes = hub.list_shown_holes()
        differences = [
            key
            for key in find_differences(ours, theirs)
            if key in ours or not any(first < key[2] < last for first, last in holes.get(key[0], []))
        ]
        if differences:
            late = describe_late_groups(hub.ask("rules")["groups"], differences, ours, ended)
            print("\n  ".join([f"{heading}: {len(differences)} samples differ", *late]), flush=True)
        return [f"{key[1:]}: {ours.get(key)}, but undisturbed {theirs.get(key)}" for key in differences]

    try:
        wait_until_none(lambda: compare(ended), poll_seconds=10)
        seconds = time.time() - ended
        print(f"{hub.name}: the results of the outage are equal or shown as missing {seconds:.0f} s after it", flush=True)
    except Mismatch as failure:
        print(f"{hub.name} FAILS: {failure}", flush=True)
        return False
    results = read(hub, ended)
    holds = bool(results)
    series_count = len({series for _, series, _ in results})
    print(f"{hub.name} {'holds' if holds else 'FAILS'}: {len(results)} equal samples of {series_count} series", flush=True)
    return holds


def start_hubs(lab: Lab, options: argparse.Namespace, groups: list[Any]) -> list[Hub]:
    address = lab.address()
    config = {"global": {"external_labels": {"cluster": "prod"}}, "norn": {"global": {"listen_address": address}}}
    source = standalone(lab, options.norn, name="prod", config=config)
    start_feeding(source, options.scale)
    # The path of a rule file decides the times of its groups, so all hubs read the same one.
    rules = source.file("rules.yml", {"groups": []})
    settings = {"evaluation_interval": "30s", "external_labels": {"cluster": "hub"}}
    path = source.file("hub.yml", {"global": settings, "rule_files": [str(rules)]})
    hubs = [Hub(lab, options.norn, name, address, path) for name in ("undisturbed", "without-rulers", "without-link")]
    # Some rules average all their earlier results, so the hubs must begin at the same moment.
    source.file("rules.yml", {"groups": groups})
    for hub in hubs:
        hub.running[RULER].send_signal(signal.SIGHUP)
    wait_until_none(lambda: [problem for hub in hubs for problem in hub.find_unhealthy()], poll_seconds=5)
    return hubs


def run(lab: Lab, options: argparse.Namespace) -> bool:
    groups = [group for group in Files([options.manifests]).groups if any("record" in rule for rule in group["rules"])]
    names = {rule["record"] for group in groups for rule in group["rules"] if "record" in rule}
    undisturbed, without_rulers, without_link = start_hubs(lab, options, [group | {"scope": "all"} for group in groups])
    began = int(time.time())
    without_rulers.stop(RULER)
    without_link.link.cut()
    print(f"the outages begin at {time.strftime('%T')}", flush=True)
    ended = began + options.outage_seconds
    sleep_until(ended)
    without_rulers.start(RULER, CATCH_UP_FLAG)
    without_link.link.restore()
    print(f"they end after {ended - began} s", flush=True)

    def check(hub: Hub) -> bool:
        return check_recovery(hub, undisturbed, lambda hub, end: hub.read_results(names, began, end), ended)

    with ThreadPoolExecutor() as pool:
        return all(pool.map(check, [without_rulers, without_link]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("norn")
    parser.add_argument("manifests")
    parser.add_argument("--outage-seconds", type=int, default=600, help="the duration of the outages")
    parser.add_argument("--scale", type=float, default=0.1, help="1 is a Kubernetes cluster of 20 nodes")
    parser.add_argument("--port", type=int, default=6800, help="the first port")
    parser.add_argument("--home", type=Path, help="a new directory that keeps the data and the logs")
    options = parser.parse_args()
    with Lab(options.port, options.home, poll_seconds=2) as lab:
        sys.exit(0 if run(lab, options) else 1)


main()
