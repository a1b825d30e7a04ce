"""The memory limits that the Helm chart gives each role by default."""

from collections.abc import Iterable
from pathlib import Path

import yaml
from harness.command import print_head, print_row
from harness.processes import Processes

VALUES = Path(__file__).parents[2] / "charts/norn/values.yaml"
UNITS = {"Mi": 1 << 20, "Gi": 1 << 30}


def read_memory_limits() -> dict[str, int]:
    """Returns bytes by role."""
    limits = {}
    for role, values in yaml.safe_load(VALUES.read_text()).items():
        if isinstance(values, dict) and (limit := values.get("resources", {}).get("limits", {}).get("memory")):
            limits[role] = int(limit[:-2]) * UNITS[limit[-2:]]
    return limits


def report_memory(everyone: Iterable[Processes]) -> bool:
    """Prints how close each role came to its limit; returns whether no process has passed it."""
    is_within = True
    for processes in everyone:
        if peaks := processes.list_peak_percents():
            print_head(processes.name, *peaks)
            print_row("peak, % of the memory limit", *map(round, peaks.values()))
            is_within &= max(peaks.values()) <= 100
    return is_within
