"""Stopping all processes of a system, and starting them until every sample is answered again."""

import signal
import time
from collections.abc import Sequence

from harness.systems import System
from workload.load import latest_end
from workload.samples import MINUTE

from .answers import Answer
from .inputs import add_pods, make_data
from .lineup import Settings, flush_victoria, start_lineup, wait_for_number, write_to_all
from .trial import Group, Trial, note_failure

AFTER_KILL_ROW = "restarts/start-after-kill"
STOP_ROW = "restarts/clean-stop"
AFTER_STOP_ROW = "restarts/start-after-clean-stop"
METRICS = " ".join(f"metric_{number}" for number in range(10))
INTERVAL_MS = 15_000
SCRAPES = 120
# VictoriaMetrics writes new samples to disk only this often, and a kill would lose them.
VICTORIA_SYNC_SECONDS = 10
# It reads few series, so that the cost is that of the start.
QUERY = 'sum(count_over_time({job="app-0",__name__="metric_9"}[1h]))'


def time_starts(trial: Trial, row: str, everyone: Sequence[System], samples: float, end: int) -> None:
    seconds: dict[str, float] = {}
    failures: dict[str, str] = {}
    answers: dict[str, Answer] = {}
    for system in everyone:
        with note_failure(failures, system.name):
            with trial.count_cost(system, seconds):
                for name, command in list(system.commands.items()):
                    system.spawn(name, command)
                system.wait_ready()
                wait_for_number(system, QUERY, samples, time=end)
            answers[system.name] = {"samples": system.number("sum(count_over_time(metric_0[1h]))", time=end, nocache=1)}
    trial.record(row, seconds, answers, failures)


def measure(trial: Trial) -> None:
    timed = start_lineup(trial, Settings()).timed
    end = latest_end()
    data = make_data(trial, end * 1000, "pods")
    start = data.end - SCRAPES * INTERVAL_MS
    for pod in add_pods(data, trial.choose(100, 2000), start - MINUTE, INTERVAL_MS):
        pod.counter(METRICS, 50)
    # Samples arrive one at a time, so that the logs have the entries of real scrapes.
    for scrape in range(start, data.end, INTERVAL_MS):
        for _, request in data.hours(scrape, scrape + INTERVAL_MS):
            write_to_all(timed, request)
    flush_victoria(timed)
    time.sleep(VICTORIA_SYNC_SECONDS)
    samples = timed[0].number(QUERY, time=end)
    # The kill comes first, since a clean stop may leave a snapshot that shortens every later start.
    for system in timed:
        system.stop()
    time_starts(trial, AFTER_KILL_ROW, timed, samples, end)
    trial.settle(timed)
    # No time is idle while a process starts or stops.
    trial.idle_cores = {}
    seconds: dict[str, float] = {}
    failures: dict[str, str] = {}
    for system in timed:
        with note_failure(failures, system.name), trial.count_cost(system, seconds):
            system.stop(how=signal.SIGTERM)
    trial.record(STOP_ROW, seconds, {}, failures)
    time_starts(trial, AFTER_STOP_ROW, timed, samples, end)


GROUP = Group([AFTER_KILL_ROW, STOP_ROW, AFTER_STOP_ROW], measure)
