"""One group of rows at one size, and the ways to time a row. Every system is timed by the same rule.

requests    The systems answer by turns. Idle time is subtracted.
work        Each does the same work once. What it puts off for a moment counts too, and idle time is subtracted.
background  All work by themselves during the same seconds. Idle time counts.
"""

import argparse
import collections
import fnmatch
import random
import resource
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from harness.processes import TERMINATED, Lab
from harness.systems import System
from workload.measure import idle_cores
from workload.store import BEFORE, LEADERS_SECONDS

from .answers import Answer, find_difference, find_rough_difference
from .results import Measurement, is_peer

SIZES = ["small", "large"]
ROUNDS = 3
TURN_SECONDS = 0.06
# A request that takes more processor time is asked only once.
SLOW_SECONDS = 1
# VictoriaMetrics stores pushed samples up to two seconds after its answer.
DEFERRED_SECONDS = 2.5
IDLE_LOOK_SECONDS = 0.5
IDLE_CORES_PER_PROCESS = 0.015
SETTLE_SECONDS_MAX = 90
TIMEOUT_SECONDS = 90
REASON_LENGTH_MAX = 400


class Group(NamedTuple):
    rows: Sequence[str]
    measure: Callable[[Trial], None]


class Requests(NamedTuple):
    """A row that is timed by repeating a request."""

    # Takes the number of the request, and returns the response.
    send: Callable[[System, int], bytes]
    read_answer: Callable[[bytes], Answer]
    # The systems whose answers are approximate.
    approximate: Collection[str] = ()
    # For requests that leave something behind, so that all systems get equally many.
    count_per_turn: int | None = None
    turn_seconds: float = TURN_SECONDS


def is_selected(row: str, patterns: Sequence[str]) -> bool:
    return any(fnmatch.fnmatchcase(row, pattern) or row.startswith(f"{pattern}/") for pattern in patterns)


@contextmanager
def note_failure(failures: dict[str, str], name: str) -> Iterator[None]:
    """Keeps a failure from ending the run. The harness reports its own by SystemExit."""
    try:
        yield
    except (Exception, SystemExit) as error:
        if error.args == (TERMINATED,):
            raise
        failures.setdefault(name, " ".join(f"{type(error).__name__}: {error}".split())[:REASON_LENGTH_MAX])


def read_processor_seconds(system: System) -> float:
    """Includes all processes that have ended, so that a difference covers commands and stopped servers too."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return system.cpu() + ended.ru_utime + ended.ru_stime


def run_command(*words: object, standard_input: bytes = b"") -> bytes:
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(list(map(str, words)), input=standard_input, capture_output=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode:
        raise OSError(f"exit status {done.returncode}: {(done.stdout + done.stderr)[-300:].decode(errors='replace')}")
    return done.stdout


class Trial:
    def __init__(self, lab: Lab, args: argparse.Namespace, size: str, rows: Sequence[str]) -> None:
        self.lab = lab
        self.args = args
        self.size = size
        self.rows = rows
        self.began = time.monotonic()
        self.idle_cores: dict[str, float] = {}
        self.measurements: list[Measurement] = []

    def choose[T](self, small: T, large: T) -> T:
        return small if self.size == "small" else large

    def make_random(self, purpose: str) -> random.Random:
        """Each purpose has its own numbers, so that a row's input does not depend on the other selected rows."""
        return random.Random(f"{self.args.seed} {purpose}")

    def find_binary(self, name: str) -> str:
        return str(self.args.before if name.endswith(BEFORE) else self.args.norn)

    def settle(self, everyone: Sequence[System]) -> None:
        """Waits until the systems are nearly idle, and notes what they then use."""
        if any(system.name.startswith(("cluster", "hub")) for system in everyone):
            time.sleep(max(0, self.began + LEADERS_SECONDS - time.monotonic()))
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while True:
            self.idle_cores = idle_cores(everyone, IDLE_LOOK_SECONDS)
            busy = [one.name for one in everyone if self.idle_cores[one.name] > IDLE_CORES_PER_PROCESS * (len(one.pids()) + 1)]
            if not busy:
                return
            if time.monotonic() > deadline:
                raise TimeoutError(f"still busy after {SETTLE_SECONDS_MAX} s: {', '.join(busy)}")

    @contextmanager
    def count_cost(self, system: System, seconds: dict[str, float]) -> Iterator[None]:
        """Adds the processor time of the body to the system's entry, less its idle time."""
        before = read_processor_seconds(system)
        began = time.monotonic()
        yield
        idle_seconds = self.idle_cores.get(system.name, 0) * (time.monotonic() - began)
        seconds[system.name] = seconds.get(system.name, 0) + read_processor_seconds(system) - before - idle_seconds

    def time_requests(self, row: str, everyone: Sequence[System], requests: Requests) -> None:
        """The first request is sent twice to fill caches, and the second answer is compared."""
        if row not in self.rows:
            return
        failures: dict[str, str] = {}
        first_seconds: dict[str, float] = {}
        answers = {}
        for system in everyone:
            with note_failure(failures, system.name):
                with self.count_cost(system, first_seconds):
                    response = requests.send(system, 0)
                if first_seconds[system.name] <= SLOW_SECONDS:
                    del first_seconds[system.name]
                    response = requests.send(system, 0)
                answers[system.name] = requests.read_answer(response)
        seconds: dict[str, float] = {}
        counts: collections.Counter[str] = collections.Counter()
        for system in list(everyone) * ROUNDS:
            if system.name not in failures and system.name not in first_seconds:
                with note_failure(failures, system.name), self.count_cost(system, seconds):
                    counts[system.name] = take_turn(system, requests, counts[system.name])
        costs = first_seconds | {name: total / counts[name] for name, total in seconds.items()}
        self.record(row, costs, answers, failures, requests.approximate)

    def time_work(self, everyone: Sequence[System], work: Callable[[System], None], failures: dict[str, str]) -> dict[str, float]:
        """Returns processor seconds. The next system begins while the deferred work of the last is still being counted."""
        seconds = {}
        timers = []

        def finish(system: System, before: float, began: float) -> None:
            with note_failure(failures, system.name):
                seconds[system.name] = system.cpu() - before - self.idle_cores[system.name] * (time.monotonic() - began)

        for system in everyone:
            with note_failure(failures, system.name):
                start = (system, system.cpu(), time.monotonic())
                work(system)
                timers.append(threading.Timer(DEFERRED_SECONDS, finish, start))
                timers[-1].start()
        for timer in timers:
            timer.join()
        return seconds

    def time_background(self, everyone: Sequence[System], seconds: int) -> dict[str, float]:
        """Returns processor seconds. For later requests, this load counts as idle time."""
        before = [system.cpu() for system in everyone]
        time.sleep(seconds)
        used = {system.name: system.cpu() - earlier for system, earlier in zip(everyone, before)}
        self.idle_cores = {name: total / seconds for name, total in used.items()}
        return used

    def record(
        self,
        row: str,
        seconds: Mapping[str, float],
        answers: Mapping[str, Answer],
        failures: Mapping[str, str],
        approximate: Collection[str] = (),
    ) -> None:
        """Compares all answers with the first peer's, or without a peer with the last release's."""
        if row not in self.rows:
            return
        costs_ms = {name: 1000 * cost for name, cost in seconds.items() if name not in failures and cost > 0}
        too_noisy = {name: "its cost is lost in the variation of its idle time" for name, cost in seconds.items() if cost <= 0}
        measurement = Measurement(row, self.size, costs_ms, too_noisy | dict(failures))
        names = sorted(answers, key=lambda name: (not is_peer(name), not name.endswith(BEFORE)))
        for name in names:
            compare = find_rough_difference if name in approximate else find_difference
            if not answers[name]:
                measurement.failures.setdefault(name, "the answer is empty")
            elif difference := compare(answers[names[0]], answers[name]):
                measurement.failures.setdefault(name, f"differs from {names[0]}: {difference}")
        self.measurements.append(measurement)
        figures = [f"{name} {ms:.2f}" for name, ms in costs_ms.items()]
        problems = [f"FAILED {name}: {reason}" for name, reason in measurement.failures.items()]
        print(f"{row}, {self.size}:", ", ".join(figures + problems), file=sys.stderr)


def take_turn(system: System, requests: Requests, sent: int) -> int:
    """Returns the number of all requests that the system has then had."""
    end = time.monotonic() + requests.turn_seconds
    while True:
        sent += 1
        requests.send(system, sent)
        if sent % requests.count_per_turn == 0 if requests.count_per_turn else time.monotonic() >= end:
            return sent
