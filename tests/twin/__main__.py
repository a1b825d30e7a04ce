"""Compares a disturbed Norn with an undisturbed Prometheus; tests/README.md says how.

usage: PYTHONPATH=bench:tests python3 -m twin NORN PROMETHEUS [--seed N] [--seeds COUNT] [--at-once COUNT]
"""

import argparse
import dataclasses
import time
from itertools import cycle, islice
from random import Random

from harness.processes import Lab

from .faults import FAULTS, SCRAPER_FAULTS, Fault
from .history import History, find_differences
from .seeds import run_seeds
from .setup import SCRAPE_SECONDS, Setup
from .twins import RULERS, SCRAPERS, Twins, wait_until_none

EDITS = [field.name for field in dataclasses.fields(Setup)]
COMPARISON_PAUSE_SECONDS = 15


def run_step(twins: Twins, choices: Random, number: int, fault: Fault, edit: str) -> None:
    """Makes an edit during a fault, while an incident begins or is under way."""
    world = twins.world
    early, late = zip(choices.sample(SCRAPERS, 2), choices.sample(RULERS, 2))
    if choices.random() < 0.5:
        world.incident = number
        wait_until_none(twins.find_unsettled)
    with fault(twins, choices) as hidden:
        world.incident = number
        twins.raise_level(hidden)
        setattr(world.setup, edit, getattr(world.setup, edit) + 1)
        twins.write_rules()
        twins.reload("prometheus", "agent", *early)
        # Everything must go on while the processes disagree.
        twins.raise_level(hidden)
        twins.reload("remote", *late)
    twins.norn.wait_ready()
    twins.raise_level()
    wait_until_none(twins.find_unsettled)
    # The next fault may stop the input, and then nothing more is filled.
    end = int(time.time())
    wait_until_none(lambda: History(twins.norn, twins.began, end).find_holes(), SCRAPE_SECONDS)
    world.incident = None


def run_schedule(lab: Lab, options: argparse.Namespace, seed: int) -> None:
    twins = Twins(lab, options.norn, options.prometheus)
    choices = Random(seed)
    faults = cycle(choices.sample(FAULTS, len(FAULTS)))
    edits = cycle(choices.sample(EDITS, len(EDITS)))
    wait_until_none(lambda: [*twins.find_outdated(twins.norn, ()), *twins.find_outdated(twins.prometheus, ())])
    wait_until_none(twins.find_unsettled)
    previous: Fault | None = None
    for number, (fault, edit) in enumerate(islice(zip(faults, edits), options.steps)):
        if previous in SCRAPER_FAULTS and fault in SCRAPER_FAULTS:
            # If both scrapers restart before the markers are due, neither knows the removed targets (docs/design/races.md).
            wait_until_none(twins.find_former_pods)
        previous = fault
        print(f"seed {seed}, {time.strftime('%T')}, level {twins.world.level}: {fault.__name__}, new {edit}", flush=True)
        run_step(twins, choices, number, fault, edit)
    twins.raise_level()
    wait_until_none(twins.find_unended)
    # The end is fixed, because a busy machine keeps missing evaluations that it has yet to make up for.
    end = int(time.time()) + 1
    wait_until_none(lambda: find_differences(twins, end), COMPARISON_PAUSE_SECONDS)


run_seeds(argparse.ArgumentParser(description=__doc__), run_schedule, fault_count=len(FAULTS), usual_steps=len(EDITS))
