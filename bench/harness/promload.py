"""Runs the load generator. A keyword is one of its flags, and a list repeats the flag."""

import json
import subprocess
import sys
import time
from typing import Any

from .processes import Lab

DAY_SECONDS = 86_400
# 08:20 UTC: early in a window of two hours, and in a merged block of eight.
REPLAY_START_SECONDS = 8 * 3600 + 20 * 60
SAMPLES_PER_MINUTE = 4


def replay_start(seconds: int) -> int:
    """Returns the start of a load of some length that is over by now.

    It is always the same time of day, so that the clock decides neither how many windows become blocks nor which are merged.
    """
    return (int(time.time()) - seconds - REPLAY_START_SECONDS) // DAY_SECONDS * DAY_SECONDS + REPLAY_START_SECONDS


class Promload:
    def __init__(self, lab: Lab, path: str) -> None:
        self.lab = lab
        self.path = path

    def start(self, command: str, **flags: object) -> subprocess.Popen[bytes]:
        words = [self.path, command]
        for flag, values in flags.items():
            words += [f"--{flag.replace('_', '-')}={value}" for value in (values if isinstance(values, list) else [values])]
        process = subprocess.Popen(words, stdout=subprocess.PIPE)
        self.lab.callback(process.kill)
        return process

    def run(self, command: str, **flags: object) -> Any:
        return report_of(self.start(command, **flags))


def report_of(promload: subprocess.Popen[bytes]) -> Any:
    """Waits for the load generator; fails unless all its checks passed."""
    output = promload.communicate()[0].decode()
    if promload.returncode != 0:
        sys.exit(f"promload failed: {output[:3000]}")
    return json.loads(output)
