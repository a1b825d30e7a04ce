"""One HTTP server for all that surrounds the twins: targets, their discovery, and the receivers of notifications."""

import json
import threading
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from .setup import RENAMED_JOBS, Setup

# The first two stand for Alertmanagers. The third is a webhook of Norn's built-in one.
RECEIVERS = ("prometheus", "norn", "webhook")


def series_name(labels: Mapping[str, str]) -> str:
    """Leaves out the label of Norn's clusters, which the one Prometheus lacks."""
    return ",".join(f"{name}={value}" for name, value in sorted(labels.items()) if name not in ("cluster", "instance"))


class World(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.setup = Setup()
        # The value of every target's gauge. It only rises, so histories can be compared without their times.
        self.level = 0
        self.incident: int | None = None
        self.blind_scraper: str | None = None
        self.lock = threading.Lock()
        # Norn's scrapes, by level, job and pod.
        self.scrapes: Counter[tuple[int, str, str]] = Counter()
        # By receiver and alert: "firing" and "resolved" in their order, without repetitions.
        self.notifications: dict[str, dict[str, list[str]]] = {receiver: {} for receiver in RECEIVERS}
        threading.Thread(target=self.serve_forever, args=[60], daemon=True).start()

    def page(self, twin: str, job: str, pod: str) -> str:
        if job in RENAMED_JOBS:
            return "running 1\n"
        level, incident = self.level, self.incident
        with self.lock:
            self.scrapes[level, job, pod] += twin == "norn"
        page = f'level {level}\nbuild{{level="{level}"}} 1\n'
        if incident is not None and (job, pod) == ("hub", "0"):
            page += f'incident{{step="{incident}"}} 1\n'
        return page

    def receive(self, receiver: str, message: Any) -> None:
        for alert in message["alerts"] if receiver == "webhook" else message:
            # Norn's own alarms are right to report the faults.
            if alert["labels"]["alertname"].startswith("Norn"):
                continue
            state = alert.get("status")
            if not state:
                state = "firing" if datetime.fromisoformat(alert["endsAt"]).timestamp() > time.time() else "resolved"
            with self.lock:
                states = self.notifications[receiver].setdefault(series_name(alert["labels"]), [])
                if states[-1:] != [state]:
                    states.append(state)

    def received(self, receiver: str) -> dict[str, list[str]]:
        with self.lock:
            return {alert: list(states) for alert, states in self.notifications[receiver].items()}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1
    server: World

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        match url.path.split("/")[1:]:
            case ["page", job, pod, _]:
                self.respond(200, self.server.page(parse_qs(url.query)["twin"][0], job, pod), "text/plain; version=0.0.4")
            case ["discovery", scraper, job] if scraper != self.server.blind_scraper:
                self.respond(200, json.dumps(self.server.setup.targets(job, self.server.address)))
            case _:
                self.respond(503, "{}")

    def do_POST(self) -> None:
        self.server.receive(self.path.split("/")[1], json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.respond(200, "{}")

    def respond(self, status: int, body: str, media_type: str = "application/json") -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def handle(self) -> None:
        # Clients are killed at any moment.
        with suppress(ConnectionError):
            super().handle()
