"""Viewers who send requests as Grafana does. Times are in seconds.

A refresh sends all queries at once, accepts gzip, and cancels what the one before it has left open. Graphs are aligned to their
step, and instant queries have the viewer's own time.
"""

import asyncio
import dataclasses
import gzip
import math
import time
import urllib.parse
from collections.abc import Mapping, Sequence

from .suites import Query

# That of kube-prometheus's dashboards.
REFRESH_SECONDS = 10


@dataclasses.dataclass
class GrafanaViewer:
    server: str
    panels: Sequence[Query]
    # The custom parameters of the data source.
    parameters: Mapping[str, str]
    # When it opens the dashboard, after the start.
    delay: float = 0
    # For each panel, how long after the opening it was first shown.
    shown_after: dict[Query, float] = dataclasses.field(default_factory=dict)
    # How long each refresh took; infinite if it was cancelled.
    refreshes: list[float] = dataclasses.field(default_factory=list)
    errors: list[str] = dataclasses.field(default_factory=list)

    def opening_seconds(self) -> float:
        return max(self.shown_after.get(panel, math.inf) for panel in self.panels)

    async def watch(self, refreshes: int) -> None:
        await asyncio.sleep(self.delay)
        opened = time.time()
        for number in range(1, refreshes + 1):
            began = time.time()
            next_refresh = opened + number * REFRESH_SECONDS
            requests = [asyncio.create_task(self.show(panel, began, opened)) for panel in self.panels]
            _, still_open = await asyncio.wait(requests, timeout=next_refresh - began)
            self.refreshes.append(math.inf if still_open else time.time() - began)
            for request in still_open:
                request.cancel()
            await asyncio.sleep(next_refresh - time.time())

    async def show(self, panel: Query, now: float, opened: float) -> None:
        try:
            await send(f"{panel.url(self.server, round(now, 3), {})}&{urllib.parse.urlencode(self.parameters)}")
            self.shown_after.setdefault(panel, time.time() - opened)
        except OSError as error:
            self.errors.append(f"{panel.name}: {error}")


async def send(url: str, more_headers: Sequence[str] = (), method: str = "POST") -> bytes:
    """Sends the parameters of a URL, as a form unless the method is GET, and returns the whole response.

    Cancelling closes the connection.
    """
    parts = urllib.parse.urlsplit(url)
    path, form = (parts.path, parts.query) if method == "POST" else (f"{parts.path}?{parts.query}", "")
    headers = ["Content-Type: application/x-www-form-urlencoded", "Accept-Encoding: gzip", f"Content-Length: {len(form)}"]
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        writer.write("\r\n".join([f"{method} {path} HTTP/1.0", *headers, *more_headers, "", form]).encode())
        response = await reader.read()
    finally:
        writer.close()
    if response[9:12] != b"200":
        raise OSError(f"{response[9:12]!r} {decompress_body(response)[:600]!r}")
    return response


def decompress_body(response: bytes) -> bytes:
    headers, _, body = response.partition(b"\r\n\r\n")
    return gzip.decompress(body) if b"content-encoding: gzip" in headers.lower() else body


def watch_together(viewers: Sequence[GrafanaViewer], refreshes: int) -> Sequence[GrafanaViewer]:
    """Returns the viewers with what they have seen, so that it can run in another process."""

    async def watch_all() -> None:
        await asyncio.gather(*(viewer.watch(refreshes) for viewer in viewers))

    asyncio.run(watch_all())
    return viewers
