#!/usr/bin/env python3
"""Upgrades a local cluster from one release to another and back, process by process, under a steady load.

    bench/upgrades.py --promload PATH --before PATH [--norn PATH] [--series 100000] [--rate 20000]

The cluster and a second querier start with the binary `--before`. Each process is stopped with SIGTERM and started with `--norn`; then
each goes back, and forward again. Clients ask all the time, and the other querier only when one refuses the connection. At the end the
level is raised, and `promload verify` must find every acknowledged sample. All traffic stays on 127.0.0.1.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request

from kills import get, members, start_cluster

ORDER = ["ingester-0", "ingester-1", "ingester-2", "gateway", "querier", "querier-1", "ruler", "scraper-0", "scraper-1", "compactor"]
READY_SECONDS_MAX = 120


class Asker(threading.Thread):
    """Asks one querier, and the other when the first refuses the connection."""

    def __init__(self, queriers):
        super().__init__(daemon=True)
        self.queriers, self.stopping = queriers, threading.Event()
        self.count, self.failures, self.warnings, self.slowest = 0, [], [], 0.0

    def ask(self, querier):
        body = json.loads(get(f"http://{querier}/api/v1/query?query=count(up)", timeout=30))
        if not body["data"]["result"]:
            raise ValueError(json.dumps(body)[:200])
        self.warnings += body.get("warnings", [])

    def run(self):
        while not self.stopping.is_set():
            began = time.time()
            try:
                try:
                    self.ask(self.queriers[0])
                except urllib.error.URLError as error:
                    if not isinstance(error.reason, ConnectionRefusedError):
                        raise
                    self.queriers.reverse()
                    self.ask(self.queriers[0])
            except (OSError, ValueError) as error:
                self.failures.append(f"{type(error).__name__}: {error}"[:200])
            self.count += 1
            self.slowest = max(self.slowest, time.time() - began)
            time.sleep(0.01)


class Cluster:
    """The processes of a local cluster, each of which can be started again with another binary."""

    def __init__(self, args, work):
        args.norn, self.after = args.before, args.norn
        self.work, self.before = work, args.before
        self.launcher, table, _ = start_cluster(args, work, args.port)
        self.nodes = members(table)
        self.again = {}
        self.add_querier(args.port + 90)

    def log(self):
        with open(os.path.join(self.work, "launcher.log")) as log:
            return log.read()

    def add_querier(self, port):
        folder = os.path.join(self.work, "data/cluster")
        with open(f"{folder}/querier/norn.yml") as file:
            text = file.read()
        for old, new in zip(self.nodes["querier"][1], (f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}")):
            text = text.replace(old, new)
        os.makedirs(f"{folder}/querier-1")
        with open(f"{folder}/querier-1/norn.yml", "w") as file:
            file.write(re.sub(r"\bquerier\b", "querier-1", text))
        jobs = re.search(r"--config\.prometheus-file=\S+", " ".join(self.arguments_of("querier")))
        self.nodes["querier-1"] = (None, [f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"])
        self.start("querier-1", self.before, ["querier", f"--config.file={folder}/querier-1/norn.yml", jobs.group(0)])

    def arguments_of(self, name):
        with open(f"/proc/{self.nodes[name][0]}/cmdline") as file:
            line = [word for word in file.read().split("\0") if word]
        return [word for word in line[1:] if not word.startswith("--launcher.pid")]

    def start(self, name, binary, arguments):
        log = open(os.path.join(self.work, f"{name}.log"), "a")
        process = subprocess.Popen([binary, *arguments], stdout=log, stderr=log)
        self.again[name] = (process, arguments)
        began = time.time()
        while time.time() - began < READY_SECONDS_MAX:
            try:
                get(f"http://{self.nodes[name][1][-1]}/-/ready")
                return
            except (OSError, urllib.error.URLError):
                time.sleep(0.05)
            if process.poll() is not None:
                break
        sys.exit(f"{name} did not become ready, see {log.name}")

    def change(self, name, binary):
        if name in self.again:
            process, arguments = self.again[name]
            process.send_signal(signal.SIGTERM)
            process.wait(timeout=60)
        else:
            pid, arguments = self.nodes[name][0], self.arguments_of(name)
            os.kill(pid, signal.SIGTERM)
            while f"{name} (pid {pid})" not in self.log():
                time.sleep(0.05)
        self.start(name, binary, arguments)

    def stop(self):
        for process, _ in self.again.values():
            process.send_signal(signal.SIGTERM)
        for process, _ in self.again.values():
            process.wait(timeout=60)
        self.launcher.send_signal(signal.SIGTERM)
        self.launcher.wait(timeout=60)


def run(args, work):
    cluster = Cluster(args, work)
    try:
        write = f"http://{cluster.nodes['ingester-0'][1][-1]}/api/v1/write"
        others = [f"http://{cluster.nodes[f'ingester-{n}'][1][-1]}/api/v1/write" for n in (1, 2)]
        # Shards take no samples that are much older than what is scraped beside them.
        start = int(time.time()) - args.minutes * 60 - 60
        loads = []
        for number, url in enumerate([write, others[0]]):
            journal = os.path.join(work, f"journal-{number}")
            command = [args.promload, "ingest", "--url", url, "--series", str(args.series // 2), "--rate", str(args.rate // 2), "--seed", str(number + 1),
                       "--start", str(start), "--duration", f"{args.minutes}m", "--journal", journal, "--give-up", "120s"]
            loads.append((journal, subprocess.Popen(command, stdout=subprocess.PIPE, text=True)))
        asker = Asker([cluster.nodes["querier"][1][-1], cluster.nodes["querier-1"][1][-1]])
        time.sleep(5)
        asker.start()
        passes = {}
        for name, binary in (("upgrade", cluster.after), ("back", cluster.before), ("upgrade again", cluster.after)):
            began = time.time()
            for node in ORDER:
                cluster.change(node, binary)
            passes[name] = round(time.time() - began, 1)
        address = cluster.nodes["ingester-0"][1][0]
        raised = subprocess.run([cluster.after, "admin", "level", "raise", f"--cluster.address={address}"], stdout=subprocess.PIPE, text=True, check=True)
        results = [json.loads(load.communicate()[0]) for _, load in loads]
        asker.stopping.set()
        asker.join()
        url = f"http://{cluster.nodes['querier'][1][-1]}"
        checks = [subprocess.run([args.promload, "verify", "--url", url, "--journal", journal, "--tolerance", "0"], stdout=subprocess.PIPE, text=True)
                  for journal, _ in loads]
        return {"seconds of each pass": passes, "queries": asker.count, "failed": len(asker.failures), "first failures": asker.failures[:3],
                "warnings": len(asker.warnings), "first warnings": asker.warnings[:3],
                "slowest query s": round(asker.slowest, 2), "level": raised.stdout.split("\n")[1:2], "ingest": results,
                "verify ok": all(check.returncode == 0 for check in checks), "verify": [json.loads(check.stdout) for check in checks]}
    finally:
        cluster.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--before", required=True, help="the binary of the release before")
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=20_000, help="samples a second")
    parser.add_argument("--minutes", type=int, default=10, help="virtual minutes of load")
    parser.add_argument("--port", type=int, default=29091)
    args = parser.parse_args()
    args.before, args.norn = os.path.abspath(args.before), os.path.abspath(args.norn)
    with tempfile.TemporaryDirectory(prefix="norn-upgrades-") as work:
        print(json.dumps(run(args, work), indent=1))


if __name__ == "__main__":
    main()
