"""The command line of a twin test: runs its seeds side by side, and keeps the logs of those that fail."""

import argparse
import multiprocessing
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.processes import Lab

from .twins import Mismatch

PORTS_PER_SEED = 50

Schedule = Callable[[Lab, argparse.Namespace, int], None]


def run_seed(schedule: Schedule, options: argparse.Namespace, seed: int) -> bool:
    directory = Path(tempfile.mkdtemp(prefix=f"twin-{seed}-"))
    began = time.time()
    try:
        with Lab(options.port + (seed - options.seed) * PORTS_PER_SEED, directory, poll_seconds=1) as lab:
            schedule(lab, options, seed)
            print(f"seed {seed} holds after {time.time() - began:.0f} s", flush=True)
    except (Mismatch, OSError, SystemExit) as failure:
        print(f"seed {seed} FAILS, and its logs are in {directory}: {failure}", flush=True)
        return False
    shutil.rmtree(directory)
    return True


def run_seeds(parser: argparse.ArgumentParser, schedule: Schedule, fault_count: int, usual_steps: int) -> None:
    parser.add_argument("norn")
    parser.add_argument("prometheus")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds run")
    parser.add_argument("--at-once", type=int, default=1, help="how many of them run side by side")
    parser.add_argument("--steps", type=int, default=usual_steps, help=f"with {fault_count}, a seed has every fault")
    parser.add_argument("--port", type=int, default=7000, help=f"the first port; each seed takes {PORTS_PER_SEED}")
    options = parser.parse_args()
    # A seed's servers end with its process.
    with multiprocessing.get_context("fork").Pool(options.at_once, maxtasksperchild=1) as pool:
        outcomes = pool.map(partial(run_seed, schedule, options), range(options.seed, options.seed + options.seeds), chunksize=1)
    print(f"{sum(outcomes)} of {len(outcomes)} seeds hold")
    sys.exit(0 if all(outcomes) else 1)
