#!/usr/bin/env python3
"""Refreshes a dashboard of 30 panels over some hours, and prints the server's processor time of each refresh, with and without earlier results.

    bench/dashboard.py --promload PATH [--norn PATH] [--series 100000] [--hours 6] [--refreshes 5]

New samples come before each refresh, as they do within 30 seconds. The answers must be equal to the last digit. Only the process started
here is stopped.
"""

import argparse
import concurrent.futures
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

from beside import STOP_SECONDS_MAX, cpu_seconds, free_port, promload, settle, wait_ready

EVERY_SECONDS = 30
STEP_SECONDS = 30
# As many as a browser asks at a time.
CONNECTIONS = 6

TEMPLATES = [
    "sum by ({by}) (rate(http_requests_total[5m]))",
    'sum by ({by}) (rate(http_requests_total{{code=~"5.."}}[5m])) / sum by ({by}) (rate(http_requests_total[5m]))',
    "histogram_quantile(0.99, sum by ({by}, le) (rate(http_request_duration_seconds_bucket[5m])))",
    "avg by ({by}) (go_goroutines)",
    "max by ({by}) (process_resident_memory_bytes)",
    "sum by ({by}) (rate(container_cpu_usage_seconds_total[5m]) * on (pod) group_left () kube_pod_info)",
    "quantile by ({by}) (0.9, db_pool_connections)",
    "topk(5, sum by ({by}) (increase(rpc_client_requests_total[10m])))",
    "sum by ({by}) (queue_depth) - sum by ({by}) (queue_depth offset 30m)",
    "count by ({by}) (up == 1)",
]
PANELS = [template.format(by=by) for by in ("job", "namespace", "cluster") for template in TEMPLATES]


def ask(url, query, end, hours, more):
    parameters = {"query": query, "start": end - hours * 3600, "end": end, "step": STEP_SECONDS, **more}
    with urllib.request.urlopen(f"{url}/api/v1/query_range?{urllib.parse.urlencode(parameters)}", timeout=300) as answer:
        return json.load(answer)


def refresh(args, process, url, end, more):
    """Returns the answers of all panels, and the seconds of processor time that they took the server."""
    before = cpu_seconds(process.pid)
    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        answers = list(pool.map(lambda query: ask(url, query, end, args.hours, more), PANELS))
    return answers, cpu_seconds(process.pid) - before


def ingest(args, url, start, seconds):
    code, result = promload(args, "ingest", "--url", url + "/api/v1/write", "--series", args.series, "--start", start,
                            "--duration", f"{seconds}s", "--rate", 0)
    if code != 0:
        sys.exit(f"not all samples were taken: {result}")


def measure(args, process, url):
    end = (int(time.time()) - args.refreshes * EVERY_SECONDS) // STEP_SECONDS * STEP_SECONDS
    ingest(args, url, end - args.hours * 3600, args.hours * 3600)
    settle(process.pid)
    # Blocks are in memory from here on, for both.
    refresh(args, process, url, end - STEP_SECONDS, {"nocache": 1})
    print(f"{args.series} series, {len(PANELS)} panels over {args.hours} h, a step each {STEP_SECONDS} s\n")
    print("| refresh | CPU s | without earlier results | ratio | answers |\n|---|---|---|---|---|")
    for number in range(1, args.refreshes + 1):
        found, with_cache = refresh(args, process, url, end, {})
        expected, without = refresh(args, process, url, end, {"nocache": 1})
        differ = [query for query, one, other in zip(PANELS, found, expected) if one != other]
        verdict = "equal" if not differ else f"differ: {differ}"
        print(f"| {number} | {with_cache:.2f} | {without:.2f} | {with_cache / max(without, 0.01):.3f} | {verdict} |", flush=True)
        ingest(args, url, end, EVERY_SECONDS)
        end += EVERY_SECONDS


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--hours", type=int, default=6)
    parser.add_argument("--refreshes", type=int, default=5)
    args = parser.parse_args()
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    with tempfile.TemporaryDirectory(prefix="norn-bench-") as work:
        config = os.path.join(work, "empty.yml")
        with open(config, "w") as out:
            out.write("scrape_configs: []\n")
        with open(os.path.join(work, "norn.log"), "w") as log:
            process = subprocess.Popen([args.norn, "standalone", f"--config.file={config}", f"--data.dir={work}/data",
                                        f"--web.listen-address=127.0.0.1:{port}"], stdout=log, stderr=log)
        try:
            wait_ready(process, url + "/-/ready")
            measure(args, process, url)
        finally:
            process.terminate()
            process.wait(timeout=STOP_SECONDS_MAX)


if __name__ == "__main__":
    main()
