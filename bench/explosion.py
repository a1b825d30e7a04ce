#!/usr/bin/env python3
"""One team makes new series as fast as it can on a local cluster with a limit for each team; the others must not notice.

    bench/explosion.py --norn PATH [--series 3000000] [--minutes 10] [--limit 50000] [--teams 10]

Others write 1,000 series a team each five seconds, ask queries, and have an alert evaluated: for a minute alone, then beside the
explosion. Printed side by side: their latency and failures, what became of the new series, and what the page says of the team.
Everything runs on 127.0.0.1 and stops by itself. Needs nothing but Python 3.
"""

import argparse
import json
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

BATCH_SERIES = 1000
WRITE_PAUSE = 5
QUERY_PAUSE = 0.5
CONFIG = """
global: {{scrape_interval: 5s, evaluation_interval: 5s}}
rule_files: [rules.yml]
norn: {{limits: {{label: team, series: {limit}}}}}
scrape_configs:
  - job_name: norn
    static_configs: [{{targets: [{targets}]}}]
"""
RULES = "groups: [{name: g, rules: [{alert: Late, expr: 'count(steady) < %d'}, {record: steady:sum, expr: sum(steady)}]}]\n"


def varint(number):
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)
    return bytes(out)


def field(number, payload):
    return varint(number << 3 | 2) + varint(len(payload)) + payload


def write_request(series, now_ms):
    """A remote write 1.0 request with one sample of each series, given as sorted pairs."""
    sample = field(2, b"\x09" + struct.pack("<d", 1.0) + b"\x10" + varint(now_ms))
    label = lambda name, value: field(1, field(1, name.encode()) + field(2, value.encode()))
    return b"".join(field(1, b"".join(label(*pair) for pair in labels) + sample) for labels in series)


def snappy(data):
    """Snappy's format without any compression: literals of at most 64 KiB."""
    out = [varint(len(data))]
    for at in range(0, len(data), 65536):
        part = data[at:at + 65536]
        out += [b"\xf4", struct.pack("<H", len(part) - 1), part]
    return b"".join(out)


def post(url, series):
    """Returns status and answer."""
    headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf", "X-Prometheus-Remote-Write-Version": "0.1.0"}
    request = urllib.request.Request(url, snappy(write_request(series, int(time.time() * 1000))), headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.status, ""
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def get(url, **parameters):
    with urllib.request.urlopen(f"{url}?{urllib.parse.urlencode(parameters)}", timeout=60) as answer:
        return json.load(answer)["data"]


class Others:
    """Everybody else: what they do is timed, by phase."""

    def __init__(self, ingesters, querier, teams):
        self.phase, self.over, self.lock = "alone", threading.Event(), threading.Lock()
        self.times, self.faults = {}, {}
        work = [(self.write, (ingesters[team % len(ingesters)], f"team-{team}")) for team in range(teams)]
        self.threads = [threading.Thread(target=of, args=arguments) for of, arguments in [*work, (self.query, (querier,))]]
        for thread in self.threads:
            thread.start()

    def time(self, kind, action):
        phase, began = self.phase, time.time()
        fault = action()
        with self.lock:
            self.times.setdefault((phase, kind), []).append(time.time() - began)
            if fault:
                self.faults.setdefault((phase, kind), []).append(fault)

    def write(self, ingester, team):
        series = [[("__name__", "steady"), ("id", str(at)), ("team", team)] for at in range(BATCH_SERIES)]

        def once():
            status, text = post(f"{ingester}/api/v1/write", series)
            return None if 200 <= status < 300 else f"{status} {text}"
        while not self.over.wait(WRITE_PAUSE):
            self.time("write", once)

    def query(self, querier):
        def once():
            try:
                return None if get(f"{querier}/api/v1/query", query="sum by (team) (steady)")["result"] else "nothing found"
            except OSError as error:
                return str(error)
        while not self.over.wait(QUERY_PAUSE):
            self.time("query", once)

    def row(self, phase, kind):
        times = sorted(self.times.get((phase, kind), [0]))
        faults = self.faults.get((phase, kind), [])
        at = lambda part: f"{1000 * times[int(part * (len(times) - 1))]:.0f}"
        return f"| {kind}, {phase} | {len(times)} | {at(0.5)} | {at(0.99)} | {at(1)} | {len(faults)} |" + (f" {faults[0][:200]}" if faults else "")


def explode(ingesters, count, seconds):
    """Sends new series of one team at an even pace; returns how many were taken, how many requests failed otherwise, and the refusal."""
    began, taken, failed, refusal = time.time(), 0, 0, ""
    for at in range(0, count, BATCH_SERIES):
        series = [[("__name__", "http_requests_total"), ("path", f"/order/{at + one}"), ("pod", f"p{one % 20}"), ("team", "payments")]
                  for one in range(BATCH_SERIES)]
        status, text = post(f"{ingesters[at // BATCH_SERIES % len(ingesters)]}/api/v1/write", series)
        taken += BATCH_SERIES * (200 <= status < 300)
        failed += not 200 <= status < 300 and status != 400
        if status == 400:
            refusal = text
        pause = began + (at + BATCH_SERIES) / count * seconds - time.time()
        if pause > 0:
            time.sleep(pause)
    return time.time() - began, taken, failed, refusal


def peak_mb(pid):
    rows = (line.split() for line in open(f"/proc/{pid}/status"))
    return next(int(row[1]) / 1000 for row in rows if row[0] == "VmHWM:")


def free_ports(count):
    """Returns the first of so many free ports in a row."""
    for first in range(21000, 60000, count):
        try:
            for port in range(first, first + count):
                with socket.socket() as s:
                    s.bind(("127.0.0.1", port))
            return first
        except OSError:
            pass
    sys.exit("no free ports")


def wait_until(what, seconds, look):
    end = time.time() + seconds
    while time.time() < end:
        try:
            if look():
                return
        except OSError:
            pass
        time.sleep(0.2)
    sys.exit(f"waited in vain for {what}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", required=True)
    for name, default in [("series", 3_000_000), ("minutes", 10.0), ("limit", 50_000), ("teams", 10)]:
        parser.add_argument(f"--{name}", type=type(default), default=default)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        first = free_ports(20)
        querier, ingesters = f"http://127.0.0.1:{first}", [f"http://127.0.0.1:{first + 2 + 2 * at}" for at in range(3)]
        targets = ", ".join(f"'127.0.0.1:{first + 2 + 2 * at}'" for at in range(3))
        open(f"{directory}/prometheus.yml", "w").write(CONFIG.format(limit=args.limit, targets=targets))
        open(f"{directory}/rules.yml", "w").write(RULES % (args.teams * BATCH_SERIES))
        log = open(f"{directory}/log", "w+")
        cluster = subprocess.Popen([args.norn, "cluster", f"--config.file={directory}/prometheus.yml", f"--data.dir={directory}/data",
                                    f"--web.listen-address=127.0.0.1:{first}", f"--cluster.base-port={first + 1}"], stdout=log, stderr=log)
        others = None
        try:
            wait_until("the cluster", 180, lambda: get(f"{querier}/api/v1/status/limits")["label"] == "team")
            pids = [int(line.split()[2]) for line in open(f"{directory}/log") if line.startswith("ingester ")]
            others = Others(ingesters, querier, args.teams)
            wait_until("the first samples", 120, lambda: len(get(f"{querier}/api/v1/query", query="sum by (team) (steady)")["result"]) == args.teams)
            with others.lock:
                others.times.clear()
                others.faults.clear()
            time.sleep(60)
            others.phase = "beside it"
            seconds, taken, failed, refusal = explode(ingesters, args.series, args.minutes * 60)
            limits = get(f"{querier}/api/v1/status/limits")
            missed = get(f"{querier}/api/v1/query", query="sum(max_over_time(prometheus_rule_group_iterations_missed_total[15m]))")["result"]
            alerts = get(f"{querier}/api/v1/alerts")["alerts"]
        finally:
            if others:
                others.over.set()
                for thread in others.threads:
                    thread.join()
            cluster.send_signal(signal.SIGINT)
            if "pids" in locals():
                peaks = [f"{peak_mb(pid):.0f}" for pid in pids if os.path.exists(f"/proc/{pid}/status")]
            cluster.wait(60)
    print("| | requests | p50 ms | p99 ms | slowest ms | failed |\n|---|---|---|---|---|---|")
    for kind in ("write", "query"):
        for phase in ("alone", "beside it"):
            print(others.row(phase, kind))
    print(f"\n{args.series} new series in {seconds:.0f} s; {taken} in requests that were taken whole; {failed} requests failed otherwise")
    print(f"refusal: {refusal.strip()[:400]}")
    print(f"page: {json.dumps(next(value for value in limits['values'] if value['value'] == 'payments'))}")
    print(f"alerts that should not be: {len(alerts)}; missed evaluations: {missed or 'none counted'}; peak memory of the ingesters, MB: {peaks}")


if __name__ == "__main__":
    main()
