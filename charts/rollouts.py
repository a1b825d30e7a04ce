#!/usr/bin/env python3
"""Rolls out good and bad changes under steady pushes and queries, on the cluster that KUBECONFIG names.

    rollouts.py --last-image registry.example.com/norn:0.9.0 --image registry.example.com/norn:0.10.0 \\
        --bucket norn-test --region eu-west-1 [--tool kubectl] [--tool helm] [STEP...]

It installs the last release, or this tree's chart if `upgrade` is not among the steps. No push or query may fail, no
acknowledged sample may be lost, and the cluster key must stay the same. The test never deletes a pod to heal one.
Each tool has a namespace, such as rollouts-kubectl, which must not exist. Two tools take each step at the same time.
Needs kubectl, helm and three nodes in three zones, with volumes that cannot leave them. The step `drain` evicts every pod of
one node. Objects stay in the bucket, under a new prefix.
"""

import argparse
import os
import re
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any, override

from rollouts_load import Load
from rollouts_release import (
    CHART,
    LAST_CHART,
    POLL_SECONDS,
    SET,
    TOOLS,
    Pod,
    Release,
    Values,
    image_values,
    is_ready,
    run,
    wait_until,
)
from scenarios import KEYS, WAIT_SECONDS_MAX, Site, kubectl

# For so long a bad change stays, and must not reach a second pod.
MISTAKE_SECONDS = 20
# Far below the hour of the grace period, and below the four minutes that 0.9.0 waits for a peer.
UNINSTALL_SECONDS_MAX = 120


@dataclass
class Trial:
    """A release, its load, and what the current step has found."""

    release: Release
    load: Load
    cluster_key: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)


type Action = Callable[[Trial], str | None]
type Step = Callable[[list[Trial]], None]


def each(action: Action) -> Step:
    """Returns a step that acts on all releases at the same time. An action may return a note for the report."""

    def attempt(trial: Trial) -> None:
        try:
            if note := action(trial):
                trial.notes.append(note)
        except (AssertionError, OSError, ValueError) as error:
            pods = trial.release.kubectl("get", "pods", "--output=wide")
            trial.faults.append(f"{error}\n{pods}")

    def step(trials: list[Trial]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(attempt, trials))

    return step


def watch(seconds: float, check: Callable[[], None]) -> None:
    """Repeats a check of something that must not change."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        check()
        time.sleep(POLL_SECONDS)


def change(trial: Trial, values: Values) -> set[int]:
    """Rolls a good change out, and returns the numbers of the pods that it replaced or removed."""
    release = trial.release
    before = release.pod_ids()
    release.values |= values
    release.apply()
    release.wait_for_rollout()
    assert release.cluster_key() == trial.cluster_key, "the cluster key has changed"
    return {number for number, _ in before.items() - release.pod_ids().items()}


def install(trial: Trial) -> None:
    release = trial.release
    if "upgrade" in release.options.steps:
        release.chart = LAST_CHART
        release.values |= image_values(release.options.last_image)
    release.apply()
    release.wait_for_rollout()
    trial.cluster_key = release.cluster_key()


def upgrade(trial: Trial) -> None:
    trial.release.chart = CHART
    replaced = change(trial, image_values(trial.release.options.image))
    assert replaced == {0, 1, 2}, f"only the pods {replaced} were replaced"


def apply_again(trial: Trial) -> None:
    replaced = change(trial, {})
    assert not replaced, f"the same values replaced the pods {replaced}"


def change_retention(trial: Trial) -> None:
    change(trial, {"retention.raw": "33d"})
    status = f"/api/v1/namespaces/{trial.release.namespace}/services/norn:http/proxy/api/v1/status/runtimeinfo"
    wait_until("the new retention applies", lambda: "33d" in trial.release.kubectl("get", "--raw", status), 120)


def break_and_revert(trial: Trial, mistake: Values, is_broken: Callable[[Pod], bool]) -> str:
    """Lets a mistake break pod 2, at which every rollout begins, and reverts it. The other pods must stay as they are."""
    release = trial.release
    before = release.pod_ids()

    def has_arrived() -> bool:
        pod = release.pods().get(2)
        return pod is not None and pod["metadata"]["uid"] != before[2] and is_broken(pod)

    def check_contained() -> None:
        pods = release.pods()
        assert 2 not in pods or not is_ready(pods[2]), "the broken pod is ready, so the rollout goes on"
        assert all(number in pods and is_ready(pods[number]) for number in (0, 1)), "the mistake reached a second pod"

    try:
        release.apply_mistake(mistake)
        wait_until("the mistake has broken pod 2", has_arrived, 180)
        watch(MISTAKE_SECONDS, check_contained)
    finally:
        began = time.monotonic()
        change(trial, {})
    after = release.pod_ids()
    assert all(after[number] == before[number] for number in (0, 1)), "the revert replaced a healthy pod"
    return f"the revert healed in {time.monotonic() - began:.0f} s"


def ingester_status(pod: Pod) -> dict[str, Any]:
    return next((one for one in pod["status"].get("containerStatuses", []) if one["name"] == "ingester"), {})


def wrong_flag(trial: Trial) -> str:
    mistake = {"ingester.extraArgs.no-such-flag": "1"}
    return break_and_revert(trial, mistake, lambda pod: ingester_status(pod).get("restartCount", 0) > 0)


def wrong_bucket(trial: Trial) -> str:
    def names_the_cause(_: Pod) -> bool:
        return bool(re.search("(?i)no ?such ?bucket|does not exist", trial.release.norn(2, "check", "ready")))

    return break_and_revert(trial, {"objectStore.bucket": f"missing-{uuid.uuid4()}"}, names_the_cause)


def wrong_image(trial: Trial) -> str:
    def lacks_image(pod: Pod) -> bool:
        return "Image" in ingester_status(pod).get("state", {}).get("waiting", {}).get("reason", "")

    return break_and_revert(trial, {"image.tag": "does-not-exist"}, lacks_image)


def wrong_placement(trial: Trial) -> str:
    """A change that two pods take well leaves pod 0 without a node, as a grown request can. Its revert must heal that pod first."""
    release = trial.release
    node = release.pods()[0]["spec"]["nodeName"]
    term = "ingester.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchFields[0]"

    def is_unplaced() -> bool:
        return "Unschedulable" in str(release.pods().get(0, {}).get("status"))

    try:
        release.apply_mistake({f"{term}.key": "metadata.name", f"{term}.operator": "NotIn", f"{term}.values[0]": node})
        wait_until("pod 0 finds no node", is_unplaced, 400)
    finally:
        began = time.monotonic()
        change(trial, {})
    return f"the revert healed in {time.monotonic() - began:.0f} s"


def break_all(trial: Trial) -> str:
    """All pods get a wrong flag, as when their nodes are replaced while it is applied. Only its revert may be needed."""
    release = trial.release

    def crash(count: int) -> bool:
        return sum(ingester_status(pod).get("restartCount", 0) > 0 for pod in release.pods().values()) == count

    release.apply_mistake({"ingester.extraArgs.no-such-flag": "1"})
    wait_until("pod 2 crashes", lambda: crash(1), 180)
    release.kubectl("delete", "pod", "norn-ingester-0", "norn-ingester-1", "--force")
    wait_until("all pods crash", lambda: crash(3), 180)
    began = time.monotonic()
    # The --wait of Helm 4 fails at once beside two crashing pods, although it has applied the revert.
    release.apply_mistake({})
    release.wait_for_rollout()
    return f"the revert healed in {time.monotonic() - began:.0f} s"


@contextmanager
def drained(node: str) -> Iterator[None]:
    try:
        run("kubectl", "drain", node, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={WAIT_SECONDS_MAX}s")
        yield
    finally:
        run("kubectl", "uncordon", node)


def restart_beside_drain(trials: list[Trial]) -> None:
    """Drains the node of pod 0. With two releases it may hold pod 1 of one, but never pod 2, where a rollout begins."""
    nodes = [[pod["spec"]["nodeName"] for _, pod in sorted(trial.release.pods().items())] for trial in trials]
    candidates = [node for node in nodes[0] if all(node in of_release[:2] for of_release in nodes)]
    assert candidates, f"no node holds pod 0 or 1 of each release: {nodes}"
    before = {trial.release.namespace: set(trial.release.pod_ids().values()) for trial in trials}
    with drained(candidates[0]):
        each(restart_and_wait)(trials)

    def finish(trial: Trial) -> str:
        began = time.monotonic()
        trial.release.wait_for_rollout()
        assert before[trial.release.namespace].isdisjoint(trial.release.pod_ids().values()), "a pod was not restarted"
        return f"the rollout ended {time.monotonic() - began:.0f} s after the node was back"

    each(finish)(trials)


def restart_and_wait(trial: Trial) -> str:
    """Pod 2 must keep running for as long as its peer is away, and say for whom it waits."""
    release = trial.release

    def unplaced() -> list[str]:
        return [pod["metadata"]["name"] for pod in release.pods().values() if "nodeName" not in pod["spec"]]

    wait_until("the evicted pod is Pending", unplaced, 60)
    [peer] = unplaced()
    waiting_id = release.pod_ids()[2]

    def check_waiting() -> None:
        pod = release.pods().get(2)
        assert pod and pod["metadata"]["uid"] == waiting_id, f"pod 2 did not wait for {peer}"
        assert "running" in ingester_status(pod)["state"], f"the ingester of pod 2 did not wait for {peer}"

    release.kubectl("rollout", "restart", SET)
    wait_until("pod 2 is told to stop", lambda: "deletionTimestamp" in release.pods()[2]["metadata"], 60)
    watch(release.options.drain_minutes * 60, check_waiting)
    events = release.get("events", f"--field-selector=involvedObject.uid={waiting_id}")["items"]
    reports = {
        "the log": release.log(2),
        "an event": "\n".join(event["message"] for event in events),
        "norn doctor": release.norn(2, "doctor", "--config.file=/etc/norn/config/norn.yml"),
    }
    for source, text in reports.items():
        if lines := [line for line in text.splitlines() if "wait" in line.lower() and "stop" in line and peer in line]:
            trial.notes.append(f"{source}: {lines[-1].strip()}")
        else:
            trial.faults.append(f"{source} does not say that pod 2 waits for {peer}:\n{text[-2000:]}")
    return f"pod 2 waited {release.options.drain_minutes:g} minutes for {peer}"


def grow(trial: Trial) -> None:
    replaced = change(trial, {"ingester.replicas": "5"})
    assert not replaced, f"growing replaced the pods {replaced}"


def shrink(trial: Trial) -> None:
    replaced = change(trial, {"ingester.replicas": "3"})
    assert replaced == {3, 4}, f"shrinking replaced or removed the pods {replaced}"


def uninstall(trial: Trial) -> None:
    trial.release.uninstall()
    wait_until("all pods are gone", lambda: not trial.release.pods(), UNINSTALL_SECONDS_MAX)


STEPS: dict[str, Step] = {
    "upgrade": each(upgrade),
    "again": each(apply_again),
    "retention": each(change_retention),
    "flag": each(wrong_flag),
    "bucket": each(wrong_bucket),
    "image": each(wrong_image),
    "placement": each(wrong_placement),
    "drain": restart_beside_drain,
    "grow": each(grow),
    "shrink": each(shrink),
}


def take_step(name: str, step: Step, trials: list[Trial]) -> bool:
    """Prints what happened to each release, and returns whether all passed."""
    began = time.monotonic()
    step(trials)
    has_passed = True
    for trial in trials:
        figures = trial.load.take_figures()
        faults = trial.faults + figures.failed_pushes[:5] + figures.failed_queries[:5]
        has_passed &= not faults
        verdict = f"{trial.release.namespace} {name}: {'FAILED' if faults else 'passed'} in {time.monotonic() - began:.0f} s"
        retries = [f"retried: {error}" for error in figures.retries[:5]]
        print(f"{verdict}; {figures}" if figures.pushes else verdict, *trial.notes, *retries, *faults, sep="\n    ", flush=True)
        trial.notes.clear()
        trial.faults.clear()
    return has_passed


class Namespaces(Site):
    """Removes a namespace whichever tool has filled it, with the objects that it has outside."""

    @override
    def remove(self, namespace: str) -> None:
        if not self.options.keep:
            kubectl("delete", "namespace", namespace, "--ignore-not-found", f"--timeout={WAIT_SECONDS_MAX}s")
            names = kubectl("get", "clusterroles,clusterrolebindings", "--output=name").split()
            if leftovers := [name for name in names if f"/{namespace}-norn" in name]:
                kubectl("delete", *leftovers)


@contextmanager
def api_proxy() -> Iterator[str]:
    with subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert proxy.stdout
            yield f"http://{proxy.stdout.readline().split()[-1]}"
        finally:
            proxy.terminate()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--image", required=True, help="this tree's image, with its tag")
    parser.add_argument("--last-image", help="the last release's image, with its tag; for the step upgrade")
    parser.add_argument("--bucket", required=True)
    parser.add_argument("--region", required=True)
    parser.add_argument("--endpoint", help="URL of a store other than S3")
    parser.add_argument("--keys", action="store_true", help=f"give the pods {' and '.join(KEYS)} of this environment")
    parser.add_argument("--tool", action="append", choices=TOOLS, help="may be repeated; kubectl by default")
    parser.add_argument("--namespace", default="rollouts", help="each tool's name is appended to it")
    parser.add_argument("--drain-minutes", type=float, default=10)
    parser.add_argument("--keep", action="store_true", help="leave the releases installed")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"{', '.join(STEPS)}; all by default")
    options = parser.parse_args()
    options.steps = options.steps or list(STEPS)
    if unknown := set(options.steps) - STEPS.keys():
        parser.error(f"unknown steps: {', '.join(unknown)}")
    if "upgrade" in options.steps and not options.last_image:
        parser.error("the step upgrade needs --last-image")
    if "shrink" in options.steps and "grow" not in options.steps:
        parser.error("the step shrink needs the step grow")
    return options


def main() -> None:
    options = parse_options()
    if not os.environ.get("KUBECONFIG"):
        sys.exit("KUBECONFIG is not set: name a cluster with three nodes; test.py checks the chart without one")
    with ExitStack() as cleanup:
        proxy = cleanup.enter_context(api_proxy())
        trials = []
        for tool in options.tool or ["kubectl"]:
            namespace = f"{options.namespace}-{tool}"
            Namespaces(options, cleanup).namespace(namespace)
            load = Load(f"{proxy}/api/v1/namespaces/{namespace}/services/norn:http/proxy")
            trials.append(Trial(TOOLS[tool](namespace, options), load))
        # One after the other, since the probes of six starting pods overload a small machine.
        if not all(take_step("install", each(install), [trial]) for trial in trials):
            sys.exit(1)
        with ExitStack() as loads:
            for trial in trials:
                loads.enter_context(trial.load.running())
            results = [take_step(name, STEPS[name], trials) for name in options.steps]
        # No push could succeed during this one.
        results.append(take_step("outage", each(break_all), trials))
        results.append(take_step("samples", each(lambda trial: trial.load.check_samples()), trials))
        if not options.keep:
            results.append(take_step("uninstall", each(uninstall), trials))
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
