"""Serves a data set as scrape targets in real time, and checks what a system has stored of them."""

# mypy: disable-error-code="import-not-found"

import asyncio
import contextlib
import functools
import gc
import itertools
import resource
import socket
import threading
import time
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from harness.processes import Lab
from harness.systems import System

from .samples import Data, Series, compute_values

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s"
BACKLOG = 1024
# How long a scrape may take to show in queries.
VISIBLE_SECONDS = 5
# Jitter moves a few scrapes across the ends of a period.
SCRAPES_PERCENT_MIN = 98


class Page:
    """The series of one target. Times are in milliseconds."""

    content_type = b"text/plain; version=0.0.4"

    def __init__(self, members: Sequence[tuple[dict[str, str], Series]]) -> None:
        up = next(labels for labels, _ in members if labels["__name__"] == "up")
        self.target_labels = {name: value for name, value in up.items() if name != "__name__"}
        exposed = sorted((member for member in members if member[0] is not up), key=lambda member: member[0]["__name__"])
        self.labels = [labels for labels, _ in exposed]
        self.columns = np.array([series for _, series in exposed], np.float64).reshape(-1, len(Series._fields)).T.copy()

    @functools.cached_property
    def lines(self) -> list[bytes]:
        """The text of each series, with a placeholder for its value."""
        lines = []
        for labels in self.labels:
            own = (name for name, value in labels.items() if name != "__name__" and self.target_labels.get(name) != value)
            pairs = ",".join(f'{name}="{labels[name]}"' for name in sorted(own))
            lines.append(f"{labels['__name__']}{{{pairs}}} %.14g\n".encode())
        return lines

    def count_series(self, first_ms: float, last_ms: float) -> int:
        start, end = self.columns[:2]
        return int(((start <= last_ms) & (first_ms < end)).sum())

    def render(self, at_ms: float) -> bytes:
        start, end = self.columns[:2]
        is_alive = (start <= at_ms) & (at_ms < end)
        values = compute_values(self.columns, at_ms)[is_alive]
        return b"".join(itertools.compress(self.lines, is_alive.tolist())) % tuple(values.tolist())


def make_pages(data: Data, page_type: type[Page] = Page) -> list[Page]:
    """Returns a page for each series `up`, without the series that ended before `data.end`."""
    by_target: dict[tuple[str, str, str], list[tuple[dict[str, str], Series]]] = {}
    for labels, series in zip(data.labels, data.series):
        if series.end > data.end:
            target = (labels["job"], labels["instance"], labels.get("metrics_path", ""))
            by_target.setdefault(target, []).append((labels, series))
    return [page_type(members) for members in by_target.values()]


def sum_over_period(system: System, function: str, name: str, start: float, end: float) -> int:
    return round(system.number(f"sum({function}({name}[{round(end - start)}s]))", time=round(end, 3), nocache=1))


def count_stored(system: System, pages: Sequence[Page], start: float, end: float) -> int:
    """Counts the pages' samples by a query for each metric, since the results of several would have equal labels."""
    names = {labels["__name__"] for page in pages for labels in page.labels}
    return sum(sum_over_period(system, "count_over_time", name, start, end) for name in names)


class ScrapeCheck(NamedTuple):
    # Successful scrapes, of those that were due.
    scrapes_percent: float
    # Those that the scrapes reported and that no query finds.
    missing_samples: int

    def is_complete(self) -> bool:
        return self.scrapes_percent >= SCRAPES_PERCENT_MIN and self.missing_samples == 0


class Targets:
    """One HTTP server that stands for all targets, until the lab ends. Times are in seconds."""

    def __init__(self, lab: Lab, pages: Sequence[Page], interval: int) -> None:
        self.pages = pages
        self.interval = interval
        self.scrapes = [0] * len(pages)
        # With a million series, a first rendering or a garbage collection would hold up all scrapes for seconds.
        for page in pages:
            page.render(time.time() * 1000)
        gc.freeze()
        # Each system keeps a connection to each target.
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        self.port = lab.ports(1)
        listener = socket.create_server(("127.0.0.1", self.port), backlog=BACKLOG)
        stopping = threading.Event()
        # A thread for each of thousands of connections would spend a core on the interpreter's lock once the machine is busy.
        thread = threading.Thread(target=asyncio.run, args=[self.serve(listener, stopping)], daemon=True)
        thread.start()
        lab.callback(thread.join)
        lab.callback(stopping.set)

    async def serve(self, listener: socket.socket, stopping: threading.Event) -> None:
        server = await asyncio.start_server(self.answer_requests, sock=listener, backlog=BACKLOG)
        await asyncio.to_thread(stopping.wait)
        server.close()

    async def answer_requests(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, EOFError):
            while True:
                request = await reader.readuntil(b"\r\n\r\n")
                number = int(request.split()[1].removeprefix(b"/"))
                body = self.pages[number].render(time.time() * 1000)
                writer.write(RESPONSE % (self.pages[number].content_type, len(body), body))
                # An idle connection must not keep its page.
                del body
                await writer.drain()
                self.scrapes[number] += 1

    def make_config(self) -> dict[str, object]:
        """Returns a prometheus.yml that scrapes all targets."""
        groups = [
            {"targets": [f"127.0.0.1:{self.port}"], "labels": page.target_labels | {"__metrics_path__": f"/{number}"}}
            for number, page in enumerate(self.pages)
        ]
        times = {"scrape_interval": f"{self.interval}s", "scrape_timeout": f"{self.interval}s"}
        job = {"job_name": "targets", **times, "honor_labels": True, "static_configs": groups}
        return {"scrape_configs": [job]}

    def count_series(self, start: float, end: float) -> int:
        return sum(page.count_series(start * 1000, end * 1000) for page in self.pages)

    def check(self, system: System, start: float, end: float) -> ScrapeCheck:
        """Reads back the whole intervals of a period."""
        time.sleep(max(0, end + VISIBLE_SECONDS - time.time()))
        intervals = round(end - start) // self.interval
        end = start + intervals * self.interval
        scrapes = sum_over_period(system, "sum_over_time", "up", start, end)
        scraped = sum_over_period(system, "sum_over_time", "scrape_samples_scraped", start, end)
        return ScrapeCheck(100 * scrapes / (intervals * len(self.pages)), scraped - count_stored(system, self.pages, start, end))
