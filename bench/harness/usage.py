"""Processor time and memory of systems that run at the same time, in all and for each role."""

import os
import statistics
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from .command import print_head, print_row
from .systems import System

READING_INTERVAL_SECONDS = 0.25


class Reading(NamedTuple):
    at: float
    cpu_seconds: float
    anonymous_megabytes: float


class Usage:
    """The readings of a system's processes during one period. A method that takes names means all if it gets none."""

    def __init__(self, system: System) -> None:
        self.system = system
        self.readings: dict[str, list[Reading]] = {name: [] for name in system.running}

    def take_reading(self) -> None:
        self.system.check_running()
        now = time.time()
        for name, readings in self.readings.items():
            readings.append(Reading(now, self.system.cpu(name), self.system.megabytes("RssAnon", name)))

    def select(self, start: float, end: float) -> Usage:
        part = Usage(self.system)
        for name, readings in self.readings.items():
            part.readings[name] = [reading for reading in readings if start <= reading.at <= end]
        return part

    def group_by_role(self) -> dict[str, list[str]]:
        roles: dict[str, list[str]] = {}
        for name in self.readings:
            roles.setdefault(name.split("-")[0], []).append(name)
        return roles

    def millicores(self, *names: str) -> float:
        ends = [(self.readings[name][0], self.readings[name][-1]) for name in names or self.readings]
        return 1000 * sum((last.cpu_seconds - first.cpu_seconds) / (last.at - first.at) for first, last in ends)

    def megabytes(self, *names: str) -> list[float]:
        """Returns the anonymous resident memory at each reading."""
        moments = zip(*(self.readings[name] for name in names or self.readings))
        return [sum(reading.anonymous_megabytes for reading in moment) for moment in moments]

    def median_megabytes(self, *names: str) -> float:
        return statistics.median(self.megabytes(*names))


def read_machine_idle_seconds() -> float:
    """Returns the time that the machine's cores were idle or waited for a disk."""
    return sum(map(int, Path("/proc/stat").read_text().split()[4:6])) / os.sysconf("SC_CLK_TCK")


def watch(systems: Sequence[System], until: float) -> list[Usage]:
    usages = [Usage(system) for system in systems]
    for system in systems:
        system.forget_peak()
    take_readings(usages, until)
    return usages


def take_readings(usages: Sequence[Usage], until: float) -> None:
    while True:
        for usage in usages:
            usage.take_reading()
        seconds_left = until - time.time()
        if seconds_left <= 0:
            return
        time.sleep(min(READING_INTERVAL_SECONDS, seconds_left))


def print_roles(usage: Usage, steady: Usage, series: int, samples_per_second: float) -> None:
    """Prints a row for each role, of all its processes together. `steady` is the part of `usage` without a block cut."""
    memory_titles = ["steady MB", "bytes a series", "peak MB", "peak with mapped files"]
    print_head(usage.system.name, "processes", "millicores", "µs a sample", *memory_titles)
    for role, names in usage.group_by_role().items():
        millicores = usage.millicores(*names)
        megabytes = steady.median_megabytes(*names)
        peaks = [max(usage.megabytes(*names)), usage.system.megabytes("VmHWM", *names)]
        print_row(
            role, len(names), millicores, millicores * 1000 / samples_per_second, megabytes, megabytes * 2**20 / series, *peaks
        )
