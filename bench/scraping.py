#!/usr/bin/env python3
"""Has Norn and its peers scrape the same targets, one after the other, and prints what a million samples cost.

    bench/scraping.py --promload PATH [--norn PATH] [--prometheus PATH] [--targets 500] [--series 1000] [--interval 5s]

promload is the neutral farm of targets (its command `scrape-farm`). `norn cluster` counts with all of its processes and three
replicas. Only processes started here are stopped. Absolute figures mean little on a shared machine: compare the rows of one run.
"""

import argparse
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

from beside import cpu_seconds, free_port, memory_mb, wait_ready

# Those of a local cluster: two for each of nine processes, and the querier's.
PORTS = 19

STOP_SECONDS_MAX = 120


def get(url):
    with urllib.request.urlopen(url, timeout=30) as answer:
        return answer.read().decode()


def free_ports():
    """Returns the first of PORTS consecutive ports that nobody listens on."""
    while True:
        first, sockets = free_port(), []
        try:
            for port in range(first, first + PORTS):
                sockets.append(socket.create_server(("127.0.0.1", port)))
            return first
        except (OSError, OverflowError):
            pass
        finally:
            for taken in sockets:
                taken.close()


def failed(port, began, ended):
    """Returns how many scrapes have an `up` of 0, as the system itself says. The last ones may still be on their way."""
    seconds, time_of = round(ended - began), ended - 5
    of = lambda function: f"sum({function}(up{{job='farm'}}[{seconds}s]))"
    query = urllib.parse.quote(f"{of('count_over_time')} - {of('sum_over_time')}")
    result = json.loads(get(f"http://127.0.0.1:{port}/api/v1/query?time={time_of}&query={query}"))["data"]["result"]
    return int(float(result[0]["value"][1]))


def children(pid):
    """Returns a process and all that descend from it."""
    found = [pid]
    for parent in found:
        for task in os.listdir(f"/proc/{parent}/task"):
            found += map(int, open(f"/proc/{parent}/task/{task}/children").read().split())
    return found


def commands(args, port, data, config):
    norn = [f"--config.file={config}", f"--data.dir={data}", f"--web.listen-address=127.0.0.1:{port}"]
    systems = {
        "prometheus": [args.prometheus, f"--config.file={config}", f"--storage.tsdb.path={data}", f"--web.listen-address=127.0.0.1:{port}"],
        "norn standalone": [args.norn, "standalone", *norn],
        "norn cluster": [args.norn, "cluster", *norn, f"--cluster.base-port={port + 1}"],
    }
    return {name: command for name, command in systems.items() if command[0]}


def measure(args, name, farm, work):
    port = free_ports()
    data, config = os.path.join(work, "data"), os.path.join(work, "prometheus.yml")
    with open(config, "w") as out:
        out.write(get(f"{farm}/prometheus.yml?interval={args.interval}"))
    with open(os.path.join(work, "log"), "w") as log:
        process = subprocess.Popen(commands(args, port, data, config)[name], stdout=log, stderr=log)
    try:
        wait_ready(process, f"http://127.0.0.1:{port}/-/ready")
        time.sleep(args.warmup)
        pids = children(process.pid)
        look = lambda: (sum(map(cpu_seconds, pids)), json.loads(get(f"{farm}/stats")), time.time())
        cpu, before, began = look()
        time.sleep(args.seconds)
        cpu_after, after, ended = look()
        samples = after["samples"] - before["samples"]
        due = args.targets * (ended - began) / float(args.interval.removesuffix("s"))
        return {
            "system": name, "samples/s": round(samples / (ended - began)),
            "% of scrapes that were due": round((after["scrapes"] - before["scrapes"]) / due * 100, 2),
            "failed scrapes": failed(port, began, ended),
            "cpu s per million samples": round((cpu_after - cpu) / samples * 1e6, 2),
            "memory MB": round(sum(memory_mb(pid)[1] for pid in pids)),
        }
    finally:
        process.terminate()
        process.wait(timeout=STOP_SECONDS_MAX)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--prometheus", default=shutil.which("prometheus"))
    parser.add_argument("--targets", type=int, default=500)
    parser.add_argument("--series", type=int, default=1000, help="of each target")
    parser.add_argument("--interval", default="5s", help="in seconds")
    parser.add_argument("--warmup", type=float, default=40.0, help="seconds before anything counts")
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--only", action="append", help="measure only this system")
    args = parser.parse_args()
    address = f"127.0.0.1:{free_port()}"
    farm = subprocess.Popen([args.promload, "scrape-farm", "--targets", str(args.targets), "--series-per-target", str(args.series),
                             "--listen", address, "--format", "text"], stdout=sys.stderr)
    try:
        wait_ready(farm, f"http://{address}/stats")
        for name in commands(args, 0, "", ""):
            if not args.only or name in args.only:
                with tempfile.TemporaryDirectory(prefix="norn-bench-") as work:
                    print(json.dumps(measure(args, name, f"http://{address}", work)), flush=True)
    finally:
        farm.terminate()
        farm.wait(timeout=STOP_SECONDS_MAX)


if __name__ == "__main__":
    main()
