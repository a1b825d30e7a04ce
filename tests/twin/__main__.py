"""Compares a disturbed Norn with an undisturbed Prometheus; docs/twin-test.md says how.

usage: PYTHONPATH=bench:tests python3 -m twin NORN PROMETHEUS [--seed N] [--seeds COUNT] [--at-once COUNT]
"""

import argparse
import dataclasses
import multiprocessing
import shutil
import sys
import tempfile
import time
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from random import Random

from harness.processes import Lab

from .faults import FAULTS, Fault
from .history import find_differences
from .setup import Setup
from .twins import RULERS, SCRAPERS, Mismatch, Twins, wait_until_none

EDITS = [field.name for field in dataclasses.fields(Setup)]
PORTS_PER_SEED = 40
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
    world.incident = None


def run_schedule(twins: Twins, seed: int, step_count: int) -> None:
    choices = Random(seed)
    faults = cycle(choices.sample(FAULTS, len(FAULTS)))
    edits = cycle(choices.sample(EDITS, len(EDITS)))
    wait_until_none(lambda: [*twins.find_outdated(twins.norn, ()), *twins.find_outdated(twins.prometheus, ())])
    wait_until_none(twins.find_unsettled)
    for number, (fault, edit) in enumerate(islice(zip(faults, edits), step_count)):
        print(f"seed {seed}, {time.strftime('%T')}, level {twins.world.level}: {fault.__name__}, new {edit}", flush=True)
        run_step(twins, choices, number, fault, edit)
    twins.raise_level()
    wait_until_none(twins.find_unended)
    # The end is fixed, because a busy machine keeps missing evaluations that it has yet to make up for.
    end = int(time.time()) + 1
    wait_until_none(lambda: find_differences(twins, end), COMPARISON_PAUSE_SECONDS)


def run_seed(options: argparse.Namespace, seed: int) -> bool:
    directory = Path(tempfile.mkdtemp(prefix=f"twin-{seed}-"))
    try:
        with Lab(options.port + (seed - options.seed) * PORTS_PER_SEED, directory, poll_seconds=1) as lab:
            twins = Twins(lab, options.norn, options.prometheus)
            run_schedule(twins, seed, options.steps)
            print(f"seed {seed} holds after {time.time() - twins.began:.0f} s", flush=True)
    except (Mismatch, OSError, SystemExit) as failure:
        print(f"seed {seed} FAILS, and its logs are in {directory}: {failure}", flush=True)
        return False
    shutil.rmtree(directory)
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("norn")
    parser.add_argument("prometheus")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds run")
    parser.add_argument("--at-once", type=int, default=1, help="how many of them run side by side")
    parser.add_argument("--steps", type=int, default=len(EDITS), help=f"with {len(FAULTS)}, a seed has every fault")
    parser.add_argument("--port", type=int, default=7000, help=f"the first port; each seed takes {PORTS_PER_SEED}")
    options = parser.parse_args()
    # A seed's servers end with its process.
    with multiprocessing.get_context("fork").Pool(options.at_once, maxtasksperchild=1) as pool:
        outcomes = pool.map(partial(run_seed, options), range(options.seed, options.seed + options.seeds), chunksize=1)
    print(f"{sum(outcomes)} of {len(outcomes)} seeds hold")
    sys.exit(0 if all(outcomes) else 1)


main()
