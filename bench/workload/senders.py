"""Pushes current samples by remote write. Times are in seconds."""

# mypy: disable-error-code="import-not-found"

import random
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import NamedTuple

import numpy as np
from harness import client
from harness.wire import encode_labels, encode_sample, field, write_request

from .samples import compute_values, encode_floats
from .targets import Page

REQUESTS_PER_URL_MAX = 64
# Of an interval. Without it, a sender would always meet the server's timers at the same point.
JITTER = 0.1


class Sender:
    """Sends the series of one page. Its request is encoded once, and only the samples in it are replaced."""

    def __init__(self, page: Page) -> None:
        self.page = page
        sample = encode_sample(round(time.time() * 1000), 0)
        series = [encode_labels(labels) + sample for labels in page.labels]
        self.template = np.frombuffer(write_request(series), np.uint8)
        ends = np.cumsum([len(field(1, one)) for one in series])
        header_bytes = len(self.template) - ends[-1]
        self.sample_positions = header_bytes + ends[:, None] + np.arange(-len(sample), 0)

    def push(self, url: str, at: float, user_agent: str) -> Push:
        """All senders have one address here, so a server can tell them apart only by the user agent."""
        times_ms = np.full(len(self.page.labels), round(at * 1000))
        body = self.template.copy()
        body[self.sample_positions] = encode_floats(times_ms, compute_values(self.page.columns, times_ms))
        try:
            client.get(url, body.tobytes(), client.REMOTE_WRITE | {"User-Agent": user_agent})
        except OSError as error:
            return Push(at, time.time() - at, str(error))
        return Push(at, time.time() - at, "")


class Push(NamedTuple):
    due: float
    # Counts from when the push was due, so that a backlog at the sender shows.
    latency: float
    error: str


def push_at_random(senders: Sequence[Sender], urls: Sequence[str], interval: int, until: float) -> list[Push]:
    """Each sender pushes to its own URL once in an interval, whether or not earlier pushes were answered."""
    chance = random.Random(1)
    schedule = []
    for number in range(len(senders)):
        first = time.time() + chance.random() * interval
        schedule += [(due + chance.random() * JITTER * interval, number) for due in np.arange(first, until, interval).tolist()]
    futures = []
    with ExitStack() as stack:
        # A pool for each URL, since each thread has its own connections.
        pools = {url: stack.enter_context(ThreadPoolExecutor(REQUESTS_PER_URL_MAX)) for url in urls}
        for due, number in sorted(schedule):
            time.sleep(max(0, due - time.time()))
            url = urls[number % len(urls)]
            futures.append(pools[url].submit(senders[number].push, url, due, f"sender-{number}"))
    return [future.result() for future in futures]


def push_in_sequence(senders: Sequence[Sender], url: str, seconds: float) -> list[Push]:
    """Sends each request as soon as the one before is answered."""
    pushes: list[Push] = []
    until = time.time() + seconds
    while time.time() < until:
        pushes.append(senders[len(pushes) % len(senders)].push(url, time.time(), "sequential"))
        # Two samples of a series cannot share a millisecond.
        time.sleep(max(0, 0.001 - pushes[-1].latency))
    return pushes
