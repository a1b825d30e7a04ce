"""Keeps dashboards open, so that each system answers the same queries. Times are in seconds."""

import math
import threading
import time
from collections.abc import Sequence
from typing import NamedTuple

from harness import client
from harness.systems import System

from .suites import Query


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
