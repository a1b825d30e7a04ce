"""Answers in a form that can be compared between systems."""

import collections
import json
import math
import re
from collections.abc import Iterable, Mapping
from typing import Any

from workload.measure import ROUNDING, points

type Answer = Mapping[Any, float]

# VictoriaMetrics computes rates and windows differently by design, and downsampled data is approximate.
# The generated counters rise so unevenly that one rate over five minutes can differ by a tenth.
APPROXIMATION = 0.15
SAMPLE_LINE = re.compile(rb"^([\w:]+)(?:\{.*\})? (\S+)", re.MULTILINE)


def count_items(items: Iterable[object]) -> Answer:
    """Returns an answer in which the order of the items does not matter."""
    return collections.Counter(json.dumps(item, sort_keys=True) for item in items)


def read_points(body: bytes) -> Answer:
    return points(body)


def find_difference(expected: Answer, found: Answer) -> str:
    """Describes how two answers differ by more than rounding; returns nothing if they do not."""
    if unmatched := expected.keys() ^ found.keys():
        return f"{len(unmatched)} items are in only one answer, such as {min(map(str, unmatched))[:200]}"
    for key, value in expected.items():
        if not math.isclose(value, found[key], rel_tol=ROUNDING) and not (math.isnan(value) and math.isnan(found[key])):
            return f"{found[key]} instead of {value} for {str(key)[:200]}"
    return ""


def find_rough_difference(expected: Answer, found: Answer) -> str:
    """Compares only the number of values and their sum."""
    if not math.isclose(len(expected), len(found), rel_tol=APPROXIMATION):
        return f"{len(found)} values instead of {len(expected)}"
    if not math.isclose(sum(expected.values()), sum(found.values()), rel_tol=APPROXIMATION):
        return f"a sum of {sum(found.values())} instead of {sum(expected.values())}"
    return ""
