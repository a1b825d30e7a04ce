"""People who keep dashboards open, or open one and wait for it. Times are in seconds."""

import dataclasses
import math
import multiprocessing
import statistics
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from typing import NamedTuple

from harness import client
from harness.systems import System

from .measure import Table
from .suites import Query

# What a browser opens to one server.
CONNECTIONS = 6
# No open dashboard has these steps, so no cache has their results.
STEPS_ALONE = (31, 32, 33)
STEP_TOGETHER = 34


class Refresh(NamedTuple):
    ended: float
    seconds: float


class Viewer(threading.Thread):
    """Refreshes the open dashboards of one system, with its default caches. It skips a refresh if the next one is due too."""

    def __init__(self, system: System, panels: Sequence[Query], due_times: range) -> None:
        super().__init__(daemon=True)
        self.system = system
        self.panels = panels
        self.due_times = due_times
        self.refreshes: list[Refresh] = []
        self.skipped = 0
        self.errors: list[str] = []
        self.with_data: set[Query] = set()

    def run(self) -> None:
        for due in self.due_times:
            time.sleep(max(0, due - time.time()))
            if time.time() < due + self.due_times.step:
                self.refresh(due)
            else:
                self.skipped += 1

    def refresh(self, due: int) -> None:
        began = time.time()
        for panel in self.panels:
            try:
                if b'"result":[]' not in client.get(panel.url(self.system.url, due, {})):
                    self.with_data.add(panel)
            except OSError as error:
                self.errors.append(f"{panel.name}: {error}")
        self.refreshes.append(Refresh(time.time(), time.time() - began))


def open_dashboards(monitors: Sequence[System], panels: Sequence[Query], refresh: int, end: float) -> list[Viewer]:
    """The systems take turns, so that their queries do not compete, and each gets the same number of refreshes."""
    viewers = []
    for number, system in enumerate(monitors):
        last = math.ceil(end) - refresh + number * refresh // len(monitors)
        earlier = int(end - time.time()) // refresh - 1
        viewers.append(Viewer(system, panels, range(last - earlier * refresh, last + 1, refresh)))
        viewers[-1].start()
    return viewers


def time_opening(urls: Sequence[str]) -> float:
    """Returns how long one viewer waits for the last panel."""
    began = time.monotonic()
    with ThreadPoolExecutor(CONNECTIONS) as connections:
        list(connections.map(client.get, urls))
    return time.monotonic() - began


def time_openings(server: str, panels: Sequence[Query], steps: Sequence[int], viewers: int) -> list[float]:
    """Has all viewers open a dashboard at the same moment, once with each step; returns their waits."""
    waits: list[float] = []
    for step in steps:
        now = int(time.time())
        urls = [dataclasses.replace(panel, step=step).url(server, now, {}) for panel in panels]
        with ThreadPoolExecutor(viewers) as browsers:
            waits += browsers.map(time_opening, [urls] * viewers)
    return waits


def report_openings(monitors: Sequence[System], dashboards: Mapping[str, Sequence[Query]], viewers: int, peer: str) -> Table:
    """Prints the median wait for each dashboard. The systems take turns, and one that fails a panel gets no figure."""
    table = Table("ms on the clock to open a dashboard", monitors, peer)
    # In this process, the viewers would also wait while a target's page is rendered.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        for title, steps, count in (("alone", STEPS_ALONE, 1), (f"{viewers} viewers", (STEP_TOGETHER,), viewers)):
            for name, panels in dashboards.items():
                medians = {}
                for system in monitors:
                    try:
                        waits = process.submit(time_openings, system.url, panels, steps, count).result()
                        medians[system.name] = 1000 * statistics.median(waits)
                    except OSError as error:
                        print(f"{system.name}, {name}, {title}: {error}", file=sys.stderr)
                table.figures(f"{name}, {len(panels)} queries, {title}", medians)
    return table
