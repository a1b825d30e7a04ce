"""As much of Kubernetes's API as the discovery of pods needs. The same server answers the scrapes of all pods."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness.processes import Lab


def describe_pod(number: int) -> dict[str, object]:
    app = f"app-{number // 10}"
    names = {"name": f"{app}-{number:x}", "namespace": f"team-{number // 10 % 200}", "uid": f"{number:032x}"}
    container = {"name": "app", "image": f"images/{app}:1.4", "ports": [{"name": "metrics", "containerPort": 8080}]}
    return {
        "metadata": names | {"resourceVersion": "1", "labels": {"app.kubernetes.io/name": app}},
        "spec": {"nodeName": f"node-{number // 30}", "containers": [container]},
        "status": {"phase": "Running", "podIP": f"127.{1 + (number >> 16)}.{number >> 8 & 255}.{number & 255}"},
    }


class PodApi(ThreadingHTTPServer):
    def __init__(self, lab: Lab, pods: int) -> None:
        super().__init__(("127.0.0.1", lab.ports(1)), PodHandler)
        self.pods = pods
        self.events: list[bytes] = []
        self.changed = threading.Condition()
        threading.Thread(target=self.serve_forever, daemon=True).start()
        lab.callback(self.server_close)
        lab.callback(self.shutdown)

    def replace_pod(self) -> None:
        """Deletes the oldest pod, and adds a new one."""
        with self.changed:
            oldest = len(self.events) // 2
            for kind, number in ("DELETED", oldest), ("ADDED", oldest + self.pods):
                self.events.append(json.dumps({"type": kind, "object": describe_pod(number)}).encode() + b"\n")
            self.changed.notify_all()

    def make_job(self) -> dict[str, object]:
        """Scrapes are rare, so that they add nothing to the cost of discovery."""
        address = f"127.0.0.1:{self.server_port}"
        relabeling = [
            {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
            {"source_labels": ["__meta_kubernetes_pod_name"], "target_label": "instance"},
            {"target_label": "__address__", "replacement": address},
        ]
        discovery = [{"role": "pod", "api_server": f"http://{address}"}]
        return {"job_name": "pods", "scrape_interval": "24h", "kubernetes_sd_configs": discovery, "relabel_configs": relabeling}


class PodHandler(BaseHTTPRequestHandler):
    server: PodApi

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        is_api, is_pods = path.startswith("/api"), path.endswith("/pods")
        self.send_response(200)
        self.send_header("Content-Type", "application/json" if is_api else "text/plain; version=0.0.4")
        self.end_headers()
        try:
            if "watch=" in query:
                self.send_events(is_pods)
            elif is_api:
                items = [describe_pod(number) for number in range(self.server.pods if is_pods else 0)]
                self.wfile.write(json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode())
        except ConnectionError:
            # The scraper has stopped.
            pass

    def send_events(self, is_pods: bool) -> None:
        """Runs until the client is gone, or this program ends. Only pods ever change."""
        sent = 0
        while True:
            with self.server.changed:
                while not is_pods or sent == len(self.server.events):
                    self.server.changed.wait()
                event = self.server.events[sent]
            self.wfile.write(event)
            sent += 1

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the requests out of the tables."""
