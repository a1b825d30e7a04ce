"""A team that does nothing wrong: it writes a few series, reads them, and is paged when one of its pods breaks."""

import json
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise

from harness import client, wire

from .accidents import now_ms
from .processes import HOOK_PORT, BrokenPromise, Cluster

PODS = [f"old-{number}" for number in range(12)]
PAUSE_SECONDS = 0.25
TIMEOUT_SECONDS = 20
STORM_RULE = {"alert": "Storm", "expr": "storm > 0", "annotations": {"description": "{{ $labels.id }} has {{ $value }}."}}
# Without `job`, their results do not count as samples of the accident.
WIDE_RULES = [{"record": f"wide:copy{number}", "expr": "sum without (job) (wide)"} for number in range(7)]
RULE_GROUPS = [
    {"name": "shop", "interval": "2s", "rules": [{"alert": "Broken", "expr": "broken == 1"}]},
    {"name": "storm", "interval": "10s", "rules": [STORM_RULE]},
    {"name": "wide", "interval": "10s", "rules": WIDE_RULES},
]


class Bystander:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.broken: set[str] = set()
        self.paged: set[str] = set()
        self.acknowledged_ms: list[int] = []
        self.successes: dict[str, list[float]] = {"write": [], "read": []}
        self.last_response = ""
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.write, self.read)]
        hook = {"url": f"http://{cluster.host}:{HOOK_PORT}/", "max_alerts": 3}
        route = {"receiver": "hook", "group_by": ["alertname", "pod"], "group_wait": "1s"}
        routing = {"route": route, "receivers": [{"name": "hook", "webhook_configs": [hook]}]}
        (cluster.directory / "routing.yml").write_text(json.dumps(routing))
        (cluster.directory / "rules.yml").write_text(json.dumps({"groups": RULE_GROUPS}))
        self.server = self.serve()

    def serve(self) -> ThreadingHTTPServer:
        """Receives notifications, and serves the scraped target's page."""
        bystander = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if message["groupLabels"]["alertname"] == "Broken" and message["status"] == "firing":
                    bystander.paged.add(message["groupLabels"]["pod"])
                self.respond(b"")

            def do_GET(self) -> None:
                self.respond(bystander.cluster.exposed)

            def respond(self, body: bytes) -> None:
                with suppress(OSError):
                    self.send_response(200)
                    self.send_header("Content-Type", "text/plain; version=0.0.4")
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, format: str, *arguments: object) -> None:
                pass

        server = ThreadingHTTPServer((self.cluster.host, HOOK_PORT), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server

    def close(self) -> None:
        self.stopping.set()
        self.server.shutdown()
        self.server.server_close()

    def start(self) -> None:
        for thread in self.threads:
            thread.start()
        self.cluster.until("the first read", lambda: bool(self.successes["read"]))

    def send(self, series: list[bytes]) -> int:
        try:
            url = f"{self.cluster.url('querier')}/api/v1/write"
            status, text = client.send(url, wire.write_request(series), client.REMOTE_WRITE, TIMEOUT_SECONDS)
        except OSError:
            return 0
        self.last_response = text[:300].decode(errors="replace")
        return status

    def write(self) -> None:
        while not self.stopping.wait(PAUSE_SECONDS):
            time_ms = now_ms()
            series = [encode("orders", pod, time_ms, time_ms % 1000) for pod in PODS]
            series += [encode("broken", pod, time_ms, pod in self.broken) for pod in PODS]
            # Like Prometheus, it repeats a request until it is acknowledged or refused for good.
            while (status := self.send(series)) not in (204, 400) and not self.stopping.wait(PAUSE_SECONDS):
                pass
            if status == 400:
                self.cluster.failures.append(f"samples of old series were refused: {self.last_response}")
            if status == 204:
                self.acknowledged_ms.append(time_ms)
                self.successes["write"].append(time.monotonic())

    def read(self) -> None:
        url = client.api_url(self.cluster.url("querier"), "query", query="count(orders)")
        while not self.stopping.wait(PAUSE_SECONDS):
            is_written = bool(self.acknowledged_ms)
            with suppress(OSError):
                response = json.loads(client.get(url, timeout=TIMEOUT_SECONDS))
                values = [one["value"][1] for one in response["data"]["result"]]
                if values == [str(len(PODS))]:
                    self.successes["read"].append(time.monotonic())
                elif is_written and "warnings" not in response:
                    self.cluster.failures.append(f"count(orders) is {values}")

    def break_old_pod(self) -> str:
        pod = PODS[len(self.broken) % len(PODS)]
        self.broken.add(pod)
        return pod

    def is_new_pod_paged(self) -> bool:
        self.send([encode("broken", "new", now_ms(), 1)])
        return "new" in self.paged

    def stop_and_read_back(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        self.cluster.until("the team's samples", self.compare_samples)

    def compare_samples(self) -> bool:
        found = client.ask(self.cluster.url("querier"), "query", query="orders[1h]")["result"]
        stored = {(one["metric"]["pod"], round(at * 1000), float(value)) for one in found for at, value in one["values"]}
        if lost := {(pod, time_ms, time_ms % 1000) for pod in PODS for time_ms in self.acknowledged_ms} - stored:
            raise BrokenPromise(f"{len(lost)} acknowledged samples are lost, such as {min(lost)}")
        return True

    def longest_pauses(self) -> dict[str, int]:
        """Returns the most seconds between two successes."""
        return {kind: round(max(b - a for a, b in pairwise(times))) for kind, times in self.successes.items()}


def encode(name: str, pod: str, time_ms: int, value: float) -> bytes:
    return wire.encode_labels({"__name__": name, "pod": pod}) + wire.encode_sample(time_ms, value)
