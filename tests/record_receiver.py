#!/usr/bin/env python3
"""Prints the requests of the real Alertmanager for one kind of receiver, as the files in the crate `alertmanager` record them.

    tests/record_receiver.py PEERS victorops    # after `bench/get-peers PEERS prometheus-alertmanager`

It reads that kind from `tests/recorded/receivers.yml`, where every URL must lead to 127.0.0.1:19999. It runs in a network of its
own, so nothing reaches a real service. It needs the packages of bench/requirements.txt.
"""

import json
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import yaml
from harness import client
from harness.processes import Lab
from harness.servers import Servers, isolate

CONFIG = Path(__file__).parents[1] / "crates/alerting/alertmanager/tests/recorded/receivers.yml"
ALERTMANAGER = "127.0.0.1:9093"
# Longer than the file's `group_wait` and `group_interval`.
QUIET_SECONDS = 3
# Every request has these, so the recordings leave them out.
USUAL_HEADERS = {"Accept-Encoding", "Authorization", "Content-Length", "Content-Type", "Host", "User-Agent"}
# Those of `receivers/tests.rs`.
ALERTS: list[dict[str, object]] = [
    {
        "labels": {"alertname": "Down", "job": "b", "instance": "1", "severity": "page"},
        "annotations": {"summary": 'it is <down> & "out"', "empty": ""},
        "startsAt": "2026-12-24T05:00:00.125Z",
        "generatorURL": "http://p/graph?g0.expr=up&g0.tab=1",
    },
    {
        "labels": {"alertname": "Down", "job": "a", "severity": "page"},
        "annotations": {"summary": "other"},
        "startsAt": "2026-12-24T05:00:00Z",
    },
]
ENDS_AT = "2026-12-24T05:22:18.125Z"

# By method and path. Alertmanager may send the first alert alone, and only the last request has both.
requests: dict[tuple[str, str], dict[str, object]] = {}


class Recorder(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request: dict[str, object] = {"method": self.command, "path": self.path}
        request |= {"authorization": self.headers.get("Authorization", ""), "body": json.loads(body or "null")}
        headers = {name: value for name, value in self.headers.items() if name not in USUAL_HEADERS}
        requests[self.command, self.path] = request | ({"headers": headers} if headers else {})
        self.send_response(200)
        self.end_headers()

    do_GET = do_PUT = do_POST

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the requests out of the output."""


def record(servers: Servers, title: str, alerts: list[dict[str, object]]) -> None:
    requests.clear()
    client.get(f"http://{ALERTMANAGER}/api/v2/alerts", json.dumps(alerts).encode(), {"Content-Type": "application/json"})
    servers.wait(f"a request for {title}", lambda: requests)
    # Nothing says how many requests a receiver makes.
    time.sleep(QUIET_SECONDS)
    print(f"{title}:", json.dumps(list(requests.values()), indent=1))


def main() -> None:
    peers, kind = Path(sys.argv[1]).resolve(strict=True), f"{sys.argv[2]}_configs"
    config = yaml.safe_load(CONFIG.read_text())
    config["receivers"] = [{"name": "all", kind: config["receivers"][0][kind]}]
    isolate()
    # Debian's build reads its templates from there.
    subprocess.run(["mount", "--bind", peers / "usr/share", "/usr/share"], check=True)
    threading.Thread(target=HTTPServer(("127.0.0.1", 19999), Recorder).serve_forever, daemon=True).start()
    with Lab() as lab:
        servers = Servers(lab)
        files = [f"--config.file={servers.file('alertmanager.yml', config)}", f"--storage.path={lab.home}"]
        web = [f"--web.listen-address={ALERTMANAGER}", "--web.external-url=http://am.example.org"]
        servers.spawn("alertmanager", [peers / "usr/bin/prometheus-alertmanager", *files, *web, "--cluster.listen-address="])
        servers.wait("Alertmanager", lambda: client.get(f"http://{ALERTMANAGER}/-/ready"))
        record(servers, "firing.json", ALERTS)
        record(servers, "resolved.json", [alert | {"endsAt": ENDS_AT} for alert in ALERTS])


if __name__ == "__main__":
    main()
