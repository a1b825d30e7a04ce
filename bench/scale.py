#!/usr/bin/env python3
"""Runs `norn standalone` at a usual size and at ten times that, and prints how time and memory grow.

    bench/scale.py --promload PATH [--norn PATH] [--promtool PATH] [--rounds 3] [--only series|listings|blocks|rules|queries]...

series:  500,000 and 5,000,000 series get 12 samples each, and are counted by a query.
listings: 100,000 and 1,000,000 series; the slowest of some listings whose selectors have a regular expression.
blocks:  200 and 2,000 imported blocks; a restart, and a query that reads them all.
rules:   1,000 and 10,000 recording rules over 10,000 series, each evaluated once in 30 seconds.
queries: 10 and 100 range queries at once over 100,000 series.

The two sizes take turns, and each figure is the median of the rounds: a shared machine changes its speed within minutes.
Memory is the peak of the whole process during the measured part. The largest run takes about 6 GB. Only processes started here are stopped.
"""

import argparse
import concurrent.futures
import contextlib
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

from beside import STOP_SECONDS_MAX, cpu_seconds, free_port, memory_mb, promload, settle, wait_ready
from explosion import wait_until

SHARDS = 10
RULE_INTERVAL_SECONDS = 30
RULES_OF_GROUP = 10
# Further apart than the longest block, so that the compactor leaves them as they are.
BLOCK_DISTANCE_SECONDS = 15 * 86400
LISTINGS = [("labels", '{pod=~".*a.*"}'), ("label/__name__/values", '{__name__=~".*a.*"}'), ("label/pod/values", '{job=~".*a.*"}'),
            ("series", '{__name__=~"u.", pod=~".*auth.*"}')]
LISTING_REPEATS = 10


class Standalone:
    """A process over a directory, until the `with` ends."""

    def __init__(self, args, directory, config=""):
        storage = "{retention_time: 20y, downsample_5m_after: 0d, downsample_1h_after: 0d}"
        with open(f"{directory}/norn.yml", "w") as out:
            out.write(f"{config}norn: {{cluster: {{shards: {SHARDS}}}, storage: {storage}}}\n")
        self.grpc = f"127.0.0.1:{free_port()}"
        flags = [f"--config.file={directory}/norn.yml", f"--data.dir={directory}/data", f"--grpc.listen-address={self.grpc}"]
        address = f"127.0.0.1:{free_port()}"
        self.args, self.url = args, f"http://{address}"
        with open(f"{directory}/log", "a") as log:
            self.process = subprocess.Popen([args.norn, "standalone", *flags, f"--web.listen-address={address}"], stdout=log, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(STOP_SECONDS_MAX)

    def ready(self):
        wait_ready(self.process, self.url + "/-/ready")

    def get(self, path, **parameters):
        with urllib.request.urlopen(f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=300) as answer:
            return json.load(answer)["data"]

    def number(self, query):
        result = self.get("query", query=query)["result"]
        return float(result[0]["value"][1]) if result else 0

    def expect(self, query, expected):
        if (found := self.number(query)) != expected:
            sys.exit(f"{query} is {found}, not {expected}")

    def ingest(self, series, minutes):
        self.ready()
        code, result = promload(self.args, "ingest", "--url", self.url + "/api/v1/write", "--series", series, "--duration", f"{minutes}m")
        if code != 0:
            sys.exit(f"not all samples were taken: {result}")

    @contextlib.contextmanager
    def measured(self):
        """Sets `figures` to the seconds, processor seconds and peak memory of a `with`."""
        pid = self.process.pid
        with open(f"/proc/{pid}/clear_refs", "w") as out:
            out.write("5")
        began, cpu = time.time(), cpu_seconds(pid)
        yield
        self.figures = time.time() - began, cpu_seconds(pid) - cpu, memory_mb(pid)[0]


def series(args, directory, count):
    with Standalone(args, directory) as norn, norn.measured():
        norn.ingest(count, 3)
        norn.expect("sum(count_over_time(up[1h]))", count / 100 * 12)
    return norn.figures


def listings(args, directory, count):
    with Standalone(args, directory) as norn:
        norn.ingest(count, 1)
        settle(norn.process.pid)
        figures = []
        for path, selector in LISTINGS:
            with norn.measured():
                for _ in range(LISTING_REPEATS):
                    if not norn.get(path, **{"match[]": selector}):
                        sys.exit(f"{path} of {selector} is empty")
            seconds, cpu, memory = norn.figures
            figures.append((seconds / LISTING_REPEATS, cpu / LISTING_REPEATS, memory))
    return max(figures)


def blocks(args, directory, count):
    pods, times = 200, count // SHARDS
    first = int(time.time()) - (times + 1) * BLOCK_DISTANCE_SECONDS
    with open(f"{directory}/samples", "w") as out:
        out.writelines(f'old{{pod="{pod}"}} 1 {first + at * BLOCK_DISTANCE_SECONDS}\n' for at in range(times) for pod in range(pods))
        out.write("# EOF\n")
    subprocess.run([args.promtool, "tsdb", "create-blocks-from", "openmetrics", f"{directory}/samples", f"{directory}/tsdb"], check=True, capture_output=True)
    with Standalone(args, directory) as norn:
        norn.ready()
        flags = [f"--cluster.address={norn.grpc}", f"--data.dir={directory}/data"]
        subprocess.run([args.norn, "import", "tsdb", f"{directory}/tsdb", *flags], check=True, capture_output=True)
    with Standalone(args, directory) as norn:
        with norn.measured():
            norn.ready()
            norn.expect("sum(count_over_time(old[10y]))", pods * times)
        if (found := len(norn.get("status/tsdb/blocks")["blocks"])) != count:
            sys.exit(f"there are {found} blocks, not {count}")
    return norn.figures


def rules(args, directory, count):
    def rule(at):
        return {"record": "scale:rate", "labels": {"rule": str(at)}, "expr": "sum(rate(process_cpu_seconds_total[10m]))"}

    groups = [{"name": str(at), "rules": [rule(at + one) for one in range(RULES_OF_GROUP)]} for at in range(0, count, RULES_OF_GROUP)]
    with open(f"{directory}/rules.yml", "w") as out:
        json.dump({"groups": groups}, out)
    with Standalone(args, directory, f"global: {{evaluation_interval: {RULE_INTERVAL_SECONDS}s}}\nrule_files: [rules.yml]\n") as norn:
        norn.ingest(10_000, 5)
        wait_until("a result of each rule", 120, lambda: norn.number("count(scale:rate)") == count)
        with norn.measured():
            time.sleep(RULE_INTERVAL_SECONDS)
        norn.expect(f"sum(count_over_time(scale:rate[{RULE_INTERVAL_SECONDS}s] offset 5s))", count)
    return norn.figures


def queries(args, directory, count):
    with Standalone(args, directory) as norn:
        norn.ingest(100_000, 20)
        end = int(time.time())
        query = {"query": "sum by (job) (rate(http_requests_total[5m]))", "start": end - 1200, "end": end, "step": 15, "nocache": 1}
        expected = norn.get("query_range", **query)
        with norn.measured(), concurrent.futures.ThreadPoolExecutor(count) as pool:
            answers = list(pool.map(lambda _: norn.get("query_range", **query), range(count)))
        if not expected["result"] or answers != [expected] * count:
            sys.exit("the answers are empty or differ")
    return norn.figures


USUAL = {series: 500_000, listings: 100_000, blocks: 200, rules: 1_000, queries: 10}


def measure(args, load, count):
    with tempfile.TemporaryDirectory(prefix="norn-bench-") as directory:
        return load(args, directory, count)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--promtool", default=shutil.which("promtool"))
    parser.add_argument("--only", action="append", choices=[load.__name__ for load in USUAL])
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    print("| usual, ten times that (ratio) | seconds | processor seconds | peak memory, MB |\n|---|---|---|---|")
    for load, usual in USUAL.items():
        if args.only and load.__name__ not in args.only:
            continue
        rounds = [[measure(args, load, count) for count in (usual, 10 * usual)] for _ in range(args.rounds)]
        figures = [map(statistics.median, zip(*size)) for size in zip(*rounds)]
        cells = [f"{small:.3g}, {large:.4g} ({large / small:.1f})" for small, large in zip(*figures)]
        print(f"| {usual:,} {load.__name__} | " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
