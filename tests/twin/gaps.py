"""Checks that an alert is held while its input is missing, and no longer; tests/README.md says how.

usage: PYTHONPATH=bench:tests python3 -m twin.gaps NORN PROMETHEUS [--seed N] [--seeds COUNT] [--fault NAME]
"""

import argparse
import shutil
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from itertools import cycle, islice, pairwise
from pathlib import Path
from random import Random

from harness.processes import Lab

from .incidents import (
    ALERTS,
    EVALUATION_SECONDS,
    GATEWAY,
    LOOKBACK_SECONDS,
    NEED_BLOCKS,
    NEED_REMOTE,
    SCRAPE_SECONDS,
    TARGETS,
    TRAFFIC,
    GapTwins,
)
from .seeds import run_seeds
from .twins import SCRAPERS, Mismatch, wait_until_none

# A page that has not come by then counts as missing, so that the other faults still get their results.
PAGE_SECONDS_MAX = 4 * LOOKBACK_SECONDS
# Beyond the lookback, the end of an incident takes a scrape, and up to a round of the slow group and of each of its readers.
RESOLUTION_SECONDS_MAX = LOOKBACK_SECONDS + SCRAPE_SECONDS + 10 * EVALUATION_SECONDS
# A result may differ by this share, since an evaluation lacks the scrapes that are on their way.
VALUE_TOLERANCE = 0.2

# A fault yields the alerts whose input is missing while it lasts.
Fault = Callable[[GapTwins, Random], AbstractContextManager[Collection[str]]]


@contextmanager
def lose_the_bucket(twins: GapTwins, choices: Random) -> Iterator[Collection[str]]:
    twins.norn.wait("a block", lambda: twins.norn.ask("status/tsdb/blocks")["blocks"])
    twins.bucket_link.cut()
    # A new pod has no cache that could hide the outage.
    twins.norn.stop(GATEWAY, how=signal.SIGTERM)
    shutil.rmtree(twins.norn.home / GATEWAY, ignore_errors=True)
    twins.start(GATEWAY)
    yield NEED_BLOCKS
    twins.bucket_link.restore()


@contextmanager
def lose_the_majority(twins: GapTwins, choices: Random) -> Iterator[Collection[str]]:
    names = choices.sample(twins.norn.first_ingesters, 2)
    twins.norn.stop(*names)
    yield ALERTS
    twins.start(*names)


@contextmanager
def add_a_rule_that_times_out(twins: GapTwins, choices: Random) -> Iterator[Collection[str]]:
    twins.reload_rulers(has_slow_rule=True)
    yield ()
    twins.reload_rulers(has_slow_rule=False)


@contextmanager
def lose_the_other_cluster(twins: GapTwins, choices: Random) -> Iterator[Collection[str]]:
    twins.cluster_link.cut()
    yield NEED_REMOTE
    twins.cluster_link.restore()


@contextmanager
def fail_single_evaluations(twins: GapTwins, choices: Random) -> Iterator[Collection[str]]:
    """Cuts the link to the other cluster for about one evaluation, more often than once in a lookback."""
    is_over = threading.Event()

    def cut_now_and_then() -> None:
        while not is_over.wait(0.7 * LOOKBACK_SECONDS):
            twins.cluster_link.cut()
            is_over.wait(EVALUATION_SECONDS)
            twins.cluster_link.restore()

    cutter = threading.Thread(target=cut_now_and_then, daemon=True)
    cutter.start()
    yield ()
    is_over.set()
    cutter.join()


@contextmanager
def restart_the_scrapers(twins: GapTwins, choices: Random) -> Iterator[Collection[str]]:
    began = time.time()
    for name in choices.sample(SCRAPERS, 2):
        twins.norn.stop(name, how=signal.SIGTERM)
        twins.start(name)
    yield ()
    scraped = twins.norn.ask("query", query=f'up{{job="hub"}}[{int(time.time() - began) + 2 * SCRAPE_SECONDS}s]')["result"]
    steps = [after - before for series in scraped for (before, _), (after, _) in pairwise(series["values"])]
    if missed := sum(step > 1.9 * SCRAPE_SECONDS for step in steps):
        report("missed scrapes", f"{missed} of {len(steps)}")


FAULTS: list[Fault] = [
    lose_the_bucket,
    lose_the_majority,
    add_a_rule_that_times_out,
    lose_the_other_cluster,
    fail_single_evaluations,
    restart_the_scrapers,
]

# Each seed has a process of its own.
problems: Counter[str] = Counter()


def report(kind: str, description: str) -> None:
    problems[kind] += 1
    print(f"  {time.strftime('%T')}, {kind}: {description}", flush=True)


def wait_for(find_missing: Callable[[], list[str]], seconds_max: float) -> list[str]:
    """Returns what is still missing when the time is over."""
    deadline = time.monotonic() + seconds_max
    while (missing := find_missing()) and time.monotonic() < deadline:
        time.sleep(1)
    return missing


def expect_pages(twins: GapTwins, step: int, alerts: Collection[str]) -> None:
    wait_until_none(lambda: twins.world.find_unfired("prometheus", step, alerts))
    for via in wait_for(lambda: twins.world.find_unfired("norn", step, alerts), PAGE_SECONDS_MAX):
        report("missing pages", f"{via} of incident {step}")


def expect_resolutions(twins: GapTwins, step: int, alerts: Collection[str]) -> None:
    for via in wait_for(lambda: twins.world.find_unresolved("norn", step, alerts), RESOLUTION_SECONDS_MAX):
        report("late resolutions", f"{via} of incident {step}")
    wait_until_none(lambda: twins.world.find_unresolved("prometheus", step, alerts))


def end_incident(twins: GapTwins, step: int) -> None:
    for via in sorted(ALERTS):
        if ("prometheus", step, via) in twins.world.resolved:
            raise Mismatch(f"Prometheus has resolved {via} of incident {step}, so the machine is too busy to judge")
        if ("norn", step, via) in twins.world.resolved:
            report("false resolutions", f"{via} of incident {step}")
    twins.world.open -= {step}


def run_fault(twins: GapTwins, choices: Random, fault: Fault, first: int) -> None:
    """Of three incidents, the first ends during the fault, the second outlasts it, and the third begins during it."""
    ending, lasting, beginning = range(first, first + 3)
    twins.world.open = frozenset([ending, lasting])
    for step in ending, lasting:
        expect_pages(twins, step, ALERTS)
    time.sleep(choices.uniform(0, SCRAPE_SECONDS))
    with fault(twins, choices) as missing:
        # The fault outlasts the lookback, after which a recorded series that gets no samples is gone.
        over = time.monotonic() + 1.5 * LOOKBACK_SECONDS
        twins.world.open |= {beginning}
        expect_pages(twins, beginning, ALERTS - set(missing))
        end_incident(twins, ending)
        expect_resolutions(twins, ending, ALERTS - set(missing))
        time.sleep(max(0, over - time.monotonic()))
    expect_pages(twins, beginning, missing)
    expect_resolutions(twins, ending, missing)
    for step in lasting, beginning:
        end_incident(twins, step)
    for step in lasting, beginning:
        expect_resolutions(twins, step, ALERTS)


def check_recorded_values(twins: GapTwins, start: float) -> None:
    """Evaluates the rule again wherever it has recorded less than the targets have counted."""
    for series in twins.norn.ask("query", query=f"traffic:rate1m[{int(time.time() - start)}s]")["result"]:
        for at, value in series["values"]:
            if float(value) < (1 - VALUE_TOLERANCE) * TARGETS:
                truth = twins.norn.number(TRAFFIC, time=at)
                if float(value) < (1 - VALUE_TOLERANCE) * truth:
                    report("wrong values", f"{value} at {at}, where the stored samples give {truth}")


def run(lab: Lab, options: argparse.Namespace, seed: int) -> None:
    twins = GapTwins(lab, options.norn, str(Path(options.prometheus).parent), options.series)
    choices = Random(seed)
    twins.norn.wait("steady traffic", lambda: twins.norn.number("min(traffic:rate1m)") > 0.95 * TARGETS)
    start = time.time()
    chosen = [fault for fault in choices.sample(FAULTS, len(FAULTS)) if options.fault in (None, fault.__name__)]
    for number, fault in enumerate(islice(cycle(chosen), options.steps)):
        print(f"seed {seed}, {time.strftime('%T')}: {fault.__name__}", flush=True)
        run_fault(twins, choices, fault, 3 * number)
    check_recorded_values(twins, start)
    if problems:
        raise Mismatch(", ".join(f"{kind}: {count}" for kind, count in sorted(problems.items())))


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--series", type=int, default=100, help=f"of each of the {TARGETS} targets; more make a larger backlog")
parser.add_argument("--fault", choices=[fault.__name__ for fault in FAULTS], help="the only fault of each step")
run_seeds(parser, run, fault_count=len(FAULTS), usual_steps=len(FAULTS))
