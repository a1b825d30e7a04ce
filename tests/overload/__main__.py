"""Checks that no workload takes the cluster down; tests/README.md says how.

usage: PYTHONPATH=bench:tests python3 -m overload NORN [--seed N] [--seeds COUNT]
"""

import argparse
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from .accidents import ACCIDENTS, Accident, now_ms, read_everything
from .bystander import Bystander
from .processes import HEALING_SECONDS, INGESTERS, BrokenPromise, Cluster

# How long an accident goes on once it is refused, and at most.
REFUSED_SECONDS = 4
ACCIDENT_SECONDS_MAX = 20
LOWERED_PERCENT = 85
BLOCK_DURATION = "30s"

Fault = Callable[[Cluster, random.Random], AbstractContextManager[None]]


@contextmanager
def no_fault(cluster: Cluster, choices: random.Random) -> Iterator[None]:
    yield


@contextmanager
def restart_all_ingesters(cluster: Cluster, choices: random.Random) -> Iterator[None]:
    """They replay their logs with heads as full as the accident has left them."""
    yield
    restart(cluster, INGESTERS)


@contextmanager
def lose_an_ingester(cluster: Cluster, choices: random.Random) -> Iterator[None]:
    """Where a block was published meanwhile, it comes back by a snapshot."""
    name = choices.choice(INGESTERS)
    cluster.kill(name)
    yield
    restart(cluster, [name])


@contextmanager
def lower_the_limit(cluster: Cluster, choices: random.Random) -> Iterator[None]:
    """A rolling update gives the ingesters less memory than their heads were sized for."""
    yield
    limit_mib = cluster.limit_mib
    cluster.limit_mib = limit_mib * LOWERED_PERCENT // 100
    for name in INGESTERS:
        restart(cluster, [name])
    cluster.limit_mib = limit_mib


@contextmanager
def pause_the_bucket(cluster: Cluster, choices: random.Random) -> Iterator[None]:
    cluster.pause_bucket()
    yield
    cluster.resume_bucket()


FAULTS: list[Fault] = [no_fault, restart_all_ingesters, lose_an_ingester, lower_the_limit, pause_the_bucket]


def restart(cluster: Cluster, names: list[str]) -> None:
    for name in names:
        cluster.kill(name)
    for name in names:
        cluster.start(name)
    cluster.await_ready(names)


def run_accident(accident: Accident, step: Callable[[Accident], None], thread_count: int) -> None:
    stopping = threading.Event()

    def repeat() -> None:
        while not stopping.is_set():
            step(accident)

    threads = [threading.Thread(target=repeat, daemon=True) for _ in range(thread_count)]
    for thread in threads:
        thread.start()
    try:
        end = time.monotonic() + ACCIDENT_SECONDS_MAX
        accident.cluster.until("a refusal", lambda: accident.is_refused() or time.monotonic() > end)
        time.sleep(REFUSED_SECONDS)
    finally:
        stopping.set()
    for thread in threads:
        thread.join()
    accident.cluster.exposed = b""
    accident.cluster.set_discovered([])


def run_schedule(cluster: Cluster, bystander: Bystander, choices: random.Random, options: argparse.Namespace) -> str:
    """Returns the figures of a run in which the promise held."""
    cluster.start_all()
    bystander.start()
    accidents = []
    chosen = choices.sample(ACCIDENTS, options.accidents)
    if options.only:
        chosen = [one for name in options.only for one in ACCIDENTS if one[0].__name__ == name]
    if chosen[0][0] is read_everything:
        # There is nothing to read yet.
        chosen.reverse()
    for step, thread_count in chosen:
        fault = choices.choice(FAULTS)
        accident = Accident(cluster, step.__name__, random.Random(choices.random()))
        accidents.append(accident)
        print(f"  {step.__name__}, {fault.__name__}: ", end="", flush=True)
        with fault(cluster, choices):
            bystander.break_old_pod()
            run_accident(accident, step, thread_count)
        print(dict(accident.statuses), flush=True)
    stopped = time.monotonic()
    stopped_ms = now_ms()
    deadline = stopped + HEALING_SECONDS
    cluster.until("the pages of old pods", lambda: bystander.broken <= bystander.paged, deadline)
    cluster.until("the page of a new pod", bystander.is_new_pod_paged, deadline)
    healing_seconds = round(time.monotonic() - stopped)
    if options.wait_for_blocks and options.block_duration == BLOCK_DURATION:
        cluster.until("the blocks of the accidents", lambda: cluster.has_published(stopped_ms), deadline)
    bystander.stop_and_read_back()
    for accident in accidents:
        accident.read_back()
    verify = [str(cluster.norn), "admin", "verify", f"--cluster.address={cluster.address(INGESTERS[0], 0)}"]
    cluster.until("equal replicas", lambda: subprocess.run(verify, capture_output=True, check=False).returncode == 0)
    cluster.check()
    return f"well after {healing_seconds} s, longest pauses {bystander.longest_pauses()}, peaks in % {cluster.peak_percent}"


def run_seed(options: argparse.Namespace, seed: int) -> bool:
    print(f"seed {seed}", flush=True)
    directory = Path(tempfile.mkdtemp(prefix=f"overload-{seed}-"))
    cluster = Cluster(options.norn.resolve(), directory, options.memory, options.block_duration)
    bystander = Bystander(cluster)
    try:
        figures = run_schedule(cluster, bystander, random.Random(seed), options)
        print(f"seed {seed} holds: {figures}", flush=True)
    except BrokenPromise as failure:
        print(f"\nseed {seed} FAILS: {failure}. Peaks in % {cluster.peak_percent}; logs are in {directory}", flush=True)
        return False
    finally:
        bystander.close()
        cluster.close()
    shutil.rmtree(directory)
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("norn", type=Path)
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds run, one after the other")
    parser.add_argument("--accidents", type=int, default=3, help="how many accidents a seed has")
    parser.add_argument("--only", nargs="+", choices=[step.__name__ for step, _ in ACCIDENTS], help="these accidents instead")
    parser.add_argument("--memory", type=int, default=512, help="the limit of each process, MiB")
    parser.add_argument("--block-duration", default=BLOCK_DURATION, help="short by default, so that blocks are built and read")
    parser.add_argument("--wait-for-blocks", action=argparse.BooleanOptionalAction, default=True, help="before the read-back")
    options = parser.parse_args()
    outcomes = [run_seed(options, seed) for seed in range(options.seed, options.seed + options.seeds)]
    sys.exit(0 if all(outcomes) else 1)


main()
