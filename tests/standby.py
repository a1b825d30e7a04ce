#!/usr/bin/env python3
"""Follows docs/operations/standby.md with two servers behind nginx, taking the values and commands from the page.

usage: PYTHONPATH=bench tests/standby.py NORN

A client certificate expires, east dies and is recovered from its bucket, and work returns to it. Both must then have equal
samples, no counter may have a reset, and each alert must have paged once. The page's check must find samples that a push rule
has dropped, and a loss must be acknowledged. Needs ip, curl, nginx, openssl and PyYAML.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import yaml
from examples import yaml_blocks
from harness.servers import HUNG_SECONDS
from procedures import commands, follow, read_logs, run, section, start, until

PAGE = "operations/standby.md"
CHECK = "Check that nothing is missing"
RETURN = "Bring east back as the standby"
# The test has a network namespace of its own. After a region's HTTP port come those of gRPC and of its nginx.
PORTS = {"east": 9100, "west": 9200}
OUTSIDE_PORT = 9300
SERIES_LIMIT = 100
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
RULES = [{"alert": "Fault", "expr": "fault == 1"}, {"record": "memory:sum", "expr": "sum(memory_bytes)"}]


class Outside(BaseHTTPRequestHandler):
    """The application that the region in use scrapes, and the pager."""

    rollout = 0
    fault = "none"
    pages: ClassVar[list[str]] = []

    def do_GET(self) -> None:
        lines = [f"requests_total {time.monotonic()}"]
        lines += [f'fault{{kind="{kind}"}} {int(kind == self.fault)}' for kind in ("first", "second", "third")]
        lines += [f'memory_bytes{{namespace="shop",id="{pod}",rollout="{self.rollout}"}} 1' for pod in range(20)]
        self.respond("\n".join(lines) + "\n")

    def do_POST(self) -> None:
        for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]:
            name = alert["labels"].get("kind", alert["labels"]["alertname"])
            # That alarm depends on the machine.
            if alert["status"] == "firing" and name != "NornDiskAlmostFull":
                self.pages.append(name)
        self.respond("")

    def respond(self, text: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


def write_json(name: str, content: object) -> None:
    Path("next.json").write_text(json.dumps(content))
    Path("next.json").replace(name)


class Region:
    def __init__(self, name: str, other: str) -> None:
        self.name = name
        self.other = other
        self.port = PORTS[name]
        self.url = f"http://127.0.0.1:{self.port}"
        self.bucket = f"--objstore.config-file={name}/bucket.yml"
        self.process: subprocess.Popen[bytes] | None = None
        Path(name, "bucket").mkdir(parents=True)
        write_json(f"{name}/bucket.yml", {"type": "FILESYSTEM", "config": {"directory": f"{Path.cwd()}/{name}/bucket"}})
        run(f"openssl req {NEW_KEY} -subj /CN={name} -keyout {name}/tls.key -out {name}/tls.csr")
        self.issue_certificate(days=1)

    def issue_certificate(self, days: int) -> None:
        run(f"openssl x509 -req -in {self.name}/tls.csr -CA ca.crt -CAkey ca.key -days {days} -extfile names -out next.crt")
        Path("next.crt").replace(f"{self.name}/tls.crt")

    def read_values(self, heading: str) -> list[Any]:
        text = section(PAGE, heading).replace("norn.west.example", f"127.0.0.1:{PORTS[self.other] + 2}")
        text = text.replace("name: west", f"name: {self.other}").replace("/etc/norn/secrets/norn-standby/", "")
        text = text.replace("https://pager.example", f"http://127.0.0.1:{OUTSIDE_PORT}")
        return [yaml.safe_load(block) for block in yaml_blocks(text)]

    def stand_by(self, **more: object) -> None:
        values = self.read_values("Set it up")[0]
        self.configure(values["prometheusConfig"] | more, values["alertmanager"]["config"])

    def put_in_use(self, *left_out: str) -> None:
        config = self.read_values("Set it up")[1]["prometheusConfig"]
        config["remote_write"][0]["tls_config"]["ca_file"] = "../ca.crt"
        config["remote_write"][0]["queue_config"] = {"batch_send_deadline": "500ms", "max_backoff": "1s"}
        config["scrape_configs"] = [{"job_name": "app", "static_configs": [{"targets": [f"127.0.0.1:{OUTSIDE_PORT}"]}]}]
        config["rule_files"] = ["../rules.yml"]
        config["norn"] = {"push_relabel_configs": [{"action": "labeldrop", "regex": "id"}]}
        route = {"receiver": "pager", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"}
        pager = {"name": "pager", "webhook_configs": [{"url": f"http://127.0.0.1:{OUTSIDE_PORT}"}]}
        self.configure({key: config[key] for key in config if key not in left_out}, {"route": route, "receivers": [pager]})

    def configure(self, config: dict[str, Any], alertmanager: object) -> None:
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s", "external_labels": {"cluster": "prod"}}
        config.setdefault("norn", {})["limits"] = {"label": "namespace", "series": SERIES_LIMIT}
        write_json(f"{self.name}/alertmanager.yml", alertmanager)
        write_json(f"{self.name}/norn.yml", config)
        if self.process:
            run(f"curl -f -X POST {self.url}/-/reload")

    def start(self) -> None:
        self.process = start(
            f"norn standalone --config.file={self.name}/norn.yml --alertmanager.config-file={self.name}/alertmanager.yml"
            f" --data.dir={self.name}/data {self.bucket} --storage.log-shipping-interval=5s"
            f" --web.listen-address=127.0.0.1:{self.port} --grpc.listen-address=127.0.0.1:{self.port + 1} --web.enable-lifecycle"
        )
        run(f"curl -f {self.url}/-/ready")

    def destroy(self) -> None:
        assert self.process
        self.process.kill()
        self.process.wait()
        self.process = None
        shutil.rmtree(f"{self.name}/data")

    def administer(self, command: str, shown: str = "") -> None:
        run(f"{command} --cluster.address=127.0.0.1:{self.port + 1}", shown)

    def call(self, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(self.url + path, data, {"Content-Type": "application/json"}), timeout=HUNG_SECONDS) as response:
            return json.load(response)

    def query(self, query: str) -> Any:
        return self.call("/api/v1/query?" + urlencode({"query": query}))["data"]["result"]

    def await_result(self, query: str) -> None:
        until(f"{query} in {self.name}", lambda: self.query(query))

    def read_samples(self, end: float) -> set[tuple[str, float, str]]:
        result = self.query(f'{{__name__=~".+"}}[1d] @ {end:.3f}')
        return {(str(sorted(series["metric"].items())), at, value) for series in result for at, value in series["values"]}

    def read_recoverable_until(self) -> float:
        with urlopen(f"{self.url}/metrics", timeout=HUNG_SECONDS) as response:
            found = re.search(r'recoverable_until_timestamp_seconds{log="1"} (\S+)', response.read().decode())
        return float(found[1]) if found else 0

    def push(self, metric: dict[str, object]) -> None:
        response = self.call("/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
        assert not response.get("partialSuccess"), response

    def work(self) -> None:
        """Replaces the pods, pushes a delta and runs the batch job. Both counters then equal the number of the rollout."""
        Outside.rollout += 1
        point = make_point(time.time(), id=f"worker-{Outside.rollout}")
        self.push({"name": "orders", "sum": {"aggregationTemporality": 1, "isMonotonic": True, "dataPoints": [point]}})
        run(f"echo 'backups_total {Outside.rollout}' | curl -f --data-binary @- {self.url}/metrics/job/backup")
        self.await_work()

    def await_work(self) -> None:
        self.await_result(f'count(memory_bytes{{id!="",rollout="{Outside.rollout}"}}) == 20')
        self.await_result(f'orders_total{{id=""}} == {Outside.rollout}')
        self.await_result(f"backups_total == {Outside.rollout}")

    def silence_known_alert(self) -> None:
        now = datetime.now(UTC)
        times = {"startsAt": now.isoformat(), "endsAt": (now + timedelta(hours=1)).isoformat()}
        matcher = {"name": "kind", "value": Outside.fault, "isRegex": False}
        self.call("/api/v2/silences", times | {"matchers": [matcher], "createdBy": "test", "comment": "known"})


def make_point(seconds: float, **labels: str) -> dict[str, object]:
    attributes = [{"key": key, "value": {"stringValue": value}} for key, value in labels.items()]
    nanos = int(seconds * 1e9)
    return {"attributes": attributes, "startTimeUnixNano": str(nanos - 10**8), "timeUnixNano": str(nanos), "asInt": "1"}


def start_nginx() -> None:
    paths = "".join(f"{kind}_temp_path nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    servers = "".join(
        f"server {{ listen 127.0.0.1:{port + 2} ssl; ssl_certificate {name}/tls.crt; ssl_certificate_key {name}/tls.key;"
        f" location / {{ proxy_pass http://127.0.0.1:{port}; }} }}"
        for name, port in PORTS.items()
    )
    Path("nginx.conf").write_text(
        "daemon off; master_process off; user root; pid nginx.pid; events {} http { access_log off; keepalive_timeout 0;"
        f" ssl_session_tickets off; ssl_client_certificate ca.crt; ssl_verify_client on; {paths} {servers} }}"
    )
    start("/usr/sbin/nginx -p . -e stderr -c nginx.conf")


def cause_fault(kind: str) -> None:
    Outside.fault = kind
    until(f"the page for the {kind} fault", lambda: kind in Outside.pages)


def format_check(sender: Region, standby: Region) -> str:
    """Returns the page's check, up to now instead of a minute ago."""
    check = commands(PAGE, CHECK)[0].replace("$EAST", sender.url).replace("$WEST", standby.url)
    return f"{check} --samples.end={time.time():.3f}"


def set_up(east: Region, west: Region) -> None:
    east.put_in_use("remote_write")
    east.start()
    east.push({"name": "history", "gauge": {"dataPoints": [make_point(time.time() - 5 * 3600)]}})
    east.work()
    cause_fault("first")
    west.stand_by()
    west.start()
    east.put_in_use()
    east.administer(commands(PAGE, "Set it up")[0])
    west.await_work()
    run(format_check(east, west), r"No difference was found\.")


def expire_certificate(east: Region, west: Region) -> None:
    until(
        "blocks, before which samples are late",
        lambda: all(one.call("/api/v1/status/blocks")["data"]["blocks"] for one in (east, west)),
    )
    east.issue_certificate(days=0)
    until("a refusal by nginx", lambda: "400 The SSL certificate error" in read_logs())
    # These stand for the pods that came and went during a long outage.
    points = [make_point(time.time() - 6 * 3600, namespace="shop", pod=str(pod)) for pod in range(4 * SERIES_LIMIT)]
    east.push({"name": "dead", "gauge": {"dataPoints": points}})
    pushed = time.time()
    # The page's resend begins just before the failure, so it would not bring these old samples back.
    until("the late samples in the bucket", lambda: east.read_recoverable_until() > pushed)
    east.work()
    east.issue_certificate(days=1)
    west.await_result(f"count(last_over_time(dead[1d])) == {len(points)}")
    east.work()
    west.await_work()


def switch(east: Region, west: Region) -> None:
    os.environ["SINCE"] = str(int(time.time()) - 600)
    east.destroy()
    west.silence_known_alert()
    west.put_in_use("remote_write")
    west.work()
    until("the known alert in west", lambda: "first" in str(west.call("/api/v2/alerts")))
    cause_fault("second")


def bring_back(east: Region, west: Region) -> None:
    list_groups, delete_group, resend = commands(PAGE, RETURN)
    east.stand_by(**east.read_values(RETURN)[0]["prometheusConfig"])
    run(f"norn recover bucket {east.bucket} --yes")
    east.start()
    run(list_groups.replace("$EAST", east.url), "backup")
    run(f"curl -f {east.url}/metrics", r'norn_push_samples_dropped_total{protocol="pushgateway"} [1-9]')
    run(delete_group.replace("$EAST", east.url))
    west.await_result(f"timestamp(backups_total) > {time.time() + 2}")
    # The operator goes on before east has dropped its rule, and the resend reports success.
    west.put_in_use()
    west.administer(resend, r"east +\w+ +nothing +nothing")
    run(f"{format_check(west, east)}; test $? = 1", r"NEW lacks samples.* NEW lacks \d+ samples from ")
    east.stand_by()
    west.administer(resend)
    run(format_check(west, east), r"No difference was found\.")
    west.work()
    east.await_work()


def switch_back(east: Region, west: Region) -> None:
    receivers, resend = commands(PAGE, "Switch back")
    run(commands(PAGE, RETURN)[1].replace("$EAST", west.url))
    west.put_in_use("rule_files", "scrape_configs")
    east.await_result('absent({__name__=~"backups_total|up"})')
    west.administer(receivers, r"east +0s +nothing +nothing")
    west.stand_by()
    east.silence_known_alert()
    east.put_in_use()
    east.work()
    east.administer(resend)
    until("the known alert in east", lambda: "second" in str(east.call("/api/v2/alerts")))
    cause_fault("third")


def acknowledge_loss(east: Region, west: Region) -> None:
    point = make_point(time.time() - 1)
    # West refuses a second value for the same time, however often it is sent.
    west.push({"name": "disputed", "gauge": {"dataPoints": [point]}})
    east.push({"name": "disputed", "gauge": {"dataPoints": [point | {"asInt": "2"}]}})
    east.administer("norn admin receivers", r"west +\w+ +\S+Z to \S+Z +nothing")
    east.administer(commands(PAGE, CHECK)[1])
    east.administer("norn admin receivers", r"west +\w+ +nothing +nothing +nothing")


def run_drill() -> None:
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", OUTSIDE_PORT), Outside).serve_forever, daemon=True).start()
    write_json("rules.yml", {"groups": [{"name": "app", "rules": RULES}]})
    Path("names").write_text("subjectAltName=IP:127.0.0.1")
    run(f"openssl req -x509 {NEW_KEY} -subj /CN=ca -keyout ca.key -out ca.crt")
    east = Region("east", "west")
    west = Region("west", "east")
    start_nginx()
    for step in set_up, expire_certificate, switch, bring_back, switch_back:
        step(east, west)
    end = time.time()
    try:
        until("equal samples", lambda: east.read_samples(end) == west.read_samples(end))
    finally:
        samples = east.read_samples(end)
        print(f"east has {len(samples)} samples; in one region only: {sorted(samples ^ west.read_samples(end))[:20]}")
    for counter in "requests_total", "orders_total", "backups_total":
        assert [series["value"][1] for series in east.query(f"resets({counter}[1d])")] == ["0"], counter
    assert Outside.pages == ["first", "second", "third"], Outside.pages
    acknowledge_loss(east, west)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    follow(run_drill)
