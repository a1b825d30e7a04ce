"""Queries and lists of the HTTP API as rows. Times are in seconds."""

import json
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from harness import client
from harness.systems import System

from .answers import read_points
from .inputs import NAMESPACES
from .lineup import leave_out
from .trial import TIMEOUT_SECONDS, Requests, Trial

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
# Rows repeat a query, so a result cache would answer all but the first.
NO_CACHE = {"nocache": "1"}
# In an expression, this stands for a namespace that is drawn from the seed.
NAMESPACE = "$namespace"
HOUR_SECONDS = 3600


class Question(NamedTuple):
    # For a list, its selector or nothing.
    expression: str
    # The length of a graph, or of a list's range.
    seconds: int = 0
    step: int = 30
    # For a list, its path in the API.
    path: str = ""
    parameters: Mapping[str, str] = NO_CACHE
    # The peers and layouts that lack the feature.
    lacking: Sequence[str] = ()

    def send(self, system: System, end: int) -> bytes:
        """Asks as Grafana does: lists by GET, and queries by POST."""
        times = {"start": end - self.seconds, "end": end}
        if self.path:
            selector = {"match[]": self.expression} if self.expression else {}
            return client.get(client.api_url(system.url, self.path, **times, **selector), timeout=TIMEOUT_SECONDS)
        times = times | {"step": self.step} if self.seconds else {"time": end}
        form = urllib.parse.urlencode({"query": self.expression, **times, **self.parameters})
        path = "query_range" if self.seconds else "query"
        return client.get(f"{system.url}/api/v1/{path}", form.encode(), FORM, TIMEOUT_SECONDS)

    def is_approximate(self, system: System, end: int) -> bool:
        return any("approximate" in info for info in json.loads(self.send(system, end)).get("infos", []))


def draw_namespace(trial: Trial) -> str:
    return f"team-{trial.make_random('namespace').randrange(NAMESPACES)}"


def time_question(trial: Trial, row: str, everyone: Sequence[System], question: Question, ends: Sequence[int]) -> None:
    """Successive requests take their times from `ends`, again and again."""
    question = question._replace(expression=question.expression.replace(NAMESPACE, draw_namespace(trial)))
    approximate = [] if question.path else ["victoria"]
    if "max_source_resolution" in question.parameters:
        approximate = [system.name for system in everyone]
    requests = Requests(lambda system, number: question.send(system, ends[number % len(ends)]), read_points, approximate)
    trial.time_requests(row, leave_out(everyone, *question.lacking), requests)
