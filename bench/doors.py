#!/usr/bin/env python3
"""What closed doors cost: the same writes and queries to two small clusters, one open, one with TLS and users for HTTP and with certificates and
a key between its processes.

    bench/doors.py --promload PATH --norn PATH [--series 100000] [--minutes 120] [--repeat 5] [--rounds 5] [--both-open]

Each has three ingesters, a querier and a gateway. The load is that of beside.py, and the queries are the standard set of queries.py. The clusters take
short turns, so whatever else the machine does meets both alike. Two equal clusters differ by some percent, so each round starts a new pair.
Latencies are the load generator's, and include its own encryption. Processor time is that of all processes of a cluster,
with one handshake for each turn of a query.

Everything runs on 127.0.0.1 and stops by itself. Needs Python 3, openssl, and a load generator that speaks TLS and reads SSL_CERT_FILE:
build promload with `--features reqwest/rustls-tls-native-roots`.
"""

import argparse
import contextlib
import json
import os
import select
import signal
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request

from beside import cpu_seconds, promload, settle
from explosion import free_ports
from queries import sets, start_of_load

PROCESSES = ["ingester-0", "ingester-1", "ingester-2", "querier", "gateway"]
QUERIER = PROCESSES.index("querier")
PORTS = 3 * len(PROCESSES)
# The user `me` with the password `secret`.
WEB = """
tls_server_config: {cert_file: own.pem, key_file: own.key}
basic_auth_users: {me: $2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS}
"""
HEADERS = {"Authorization": "Basic bWU6c2VjcmV0"}
FIRST_ANSWER_SECONDS_MAX = 120
# Long enough that few requests are in flight at the end of a turn: their latency includes the pause.
WRITE_TURN_SECONDS = 1
TURNS_PER_QUERY = 10


def openssl(directory, *words):
    subprocess.run(["openssl", *words], cwd=directory, check=True, capture_output=True)


def certificates(directory):
    """Makes an authority, and one certificate with all names that the processes ask for."""
    names = ["DNS:local.norn", "DNS:ingester.local.norn", "DNS:localhost", "IP:127.0.0.1"]
    ec = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    openssl(directory, "req", "-x509", *ec, "-days", "2", "-subj", "/CN=bench", "-keyout", "ca.key", "-out", "ca.pem")
    openssl(directory, "req", *ec, "-subj", "/CN=own", "-keyout", "own.key", "-out", "own.csr")
    open(f"{directory}/names", "w").write(f"subjectAltName={','.join(names)}\nextendedKeyUsage=serverAuth,clientAuth\n")
    openssl(directory, "x509", "-req", "-in", "own.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", "2",
            "-extfile", "names", "-out", "own.pem")


class Cluster:
    """Three ingesters, a querier and a gateway, open or closed."""

    def __init__(self, norn, directory, first, is_closed, shards=3):
        self.first, self.is_closed, self.processes = first, is_closed, []
        ingesters = ", ".join(f"{{name: ingester-{at}, address: '127.0.0.1:{first + 2 * at}'}}" for at in range(3))
        tls = f"key_file: {directory}/key, tls: {{cert_file: {directory}/own.pem, key_file: {directory}/own.key, ca_file: {directory}/ca.pem}}, "
        for at, name in enumerate(PROCESSES):
            home = f"{directory}/{first}/{name}"
            os.makedirs(home)
            otlp = "" if at >= QUERIER else f", otlp_listen_address: '127.0.0.1:{first + 2 * len(PROCESSES) + at}'"
            config = f"""
norn:
  cluster: {{name: local, {tls if is_closed else ''}shards: {shards}, ingesters: [{ingesters}]}}
  node: {{name: {name}, zone: {name}, grpc_listen_address: '127.0.0.1:{first + 2 * at}', http_listen_address: '127.0.0.1:{first + 2 * at + 1}'{otlp}}}
  storage: {{path: {home}/data}}
  objstore: {{type: FILESYSTEM, config: {{directory: {os.path.dirname(home)}/objects}}}}
"""
            open(f"{home}/norn.yml", "w").write(config)
            command = [norn, name.split("-")[0], f"--config.file={home}/norn.yml"]
            command += [f"--web.config.file={directory}/web.yml"] * is_closed
            log = open(f"{home}/log", "w")
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def url(self, process, user="me:secret@"):
        return f"{f'https://{user}' if self.is_closed else 'http://'}127.0.0.1:{self.first + 2 * process + 1}"

    def wait_for_answer(self):
        request = urllib.request.Request(self.url(QUERIER, user="") + "/api/v1/query?query=up", headers=HEADERS)
        end = time.time() + FIRST_ANSWER_SECONDS_MAX
        while all(process.poll() is None for process in self.processes):
            try:
                return urllib.request.urlopen(request, timeout=FIRST_ANSWER_SECONDS_MAX, context=ssl.create_default_context()).close()
            except OSError as error:
                if time.time() > end:
                    sys.exit(f"{request.full_url}: {error}")
            time.sleep(0.2)
        sys.exit("a process ended at its start")

    def cpu(self):
        return sum(cpu_seconds(process.pid) for process in self.processes)

    def stop(self):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            process.wait(60)


def run_by_turns(commands):
    """Lets one of the load generators run at a time. Returns for each its report, and the seconds of its turns."""
    seconds = {}
    try:
        for command in commands:
            process = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE)
            process.send_signal(signal.SIGSTOP)
            seconds[process] = 0
        while running := [process for process in seconds if process.poll() is None]:
            for process in running:
                began = time.perf_counter()
                process.send_signal(signal.SIGCONT)
                if select.select([process.stdout], [], [], WRITE_TURN_SECONDS)[0]:
                    process.wait()
                process.send_signal(signal.SIGSTOP)
                seconds[process] += time.perf_counter() - began
        for process in seconds:
            if process.returncode != 0:
                sys.exit(f"not all samples were taken: {process.stdout.read().decode()}")
        return [(json.load(process.stdout), own) for process, own in seconds.items()]
    finally:
        for process in seconds:
            process.kill()


def measure_writes(args, clusters, start):
    """Returns rows with a figure for each cluster."""
    load = [args.promload, "ingest", "--series", args.series, "--start", start, "--duration", f"{args.minutes}m"]
    before = [cluster.cpu() for cluster in clusters]
    runs = run_by_turns(load + [f"--url={cluster.url(at)}/api/v1/write" for at in range(QUERIER)] for cluster in clusters)
    used = [cluster.cpu() - earlier for cluster, earlier in zip(clusters, before)]
    return {
        "writes: time for all, s": [seconds for _, seconds in runs],
        "writes: median latency, ms": [report["latency_ms"]["p50"] for report, _ in runs],
        "writes: processor time, s": used,
    }


def ask(args, cluster, end, file):
    """Returns the load generator's row for one turn of a query, with the cluster's processor time."""
    before = cluster.cpu()
    code, report = promload(args, "query", "--url", cluster.url(QUERIER), "--file", file, "--at", end, "--repeat", args.repeat,
                            "--param", "nocache=1")
    if code != 0:
        sys.exit(f"a query failed: {report}")
    return report["queries"][0] | {"cpu_seconds": cluster.cpu() - before}


def measure_queries(args, clusters, end, directory):
    """Returns rows with a figure for each cluster."""
    latencies, used, file = {}, [0, 0], f"{directory}/query.tsv"
    for line in dict(sets(args))["standard"]:
        with open(file, "w") as out:
            out.write(line + "\n")
        # This also fills the caches of both before they are timed.
        one, other = (ask(args, cluster, end, file) for cluster in clusters)
        if any(one[key] != other[key] for key in ["series", "points", "labels_checksum", "values_checksum"]):
            sys.exit(f"the answers differ: {one} {other}")
        turns = [[], []]
        for turn in range(TURNS_PER_QUERY):
            for at in (0, 1) if turn % 2 else (1, 0):
                row = ask(args, clusters[at], end, file)
                turns[at].append(row["p50_ms"])
                used[at] += row["cpu_seconds"]
        latencies[f"`{one['name']}`, ms"] = list(map(statistics.median, turns))
    return {"queries: sum of median latencies, ms": list(map(sum, zip(*latencies.values()))), "queries: processor time, s": used} | latencies


def one_round(args):
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as running:
        certificates(directory)
        os.environ.pop("SSL_CERT_DIR", None)
        os.environ["SSL_CERT_FILE"] = f"{directory}/ca.pem"
        open(f"{directory}/web.yml", "w").write(WEB)
        open(f"{directory}/key", "w").write(subprocess.run([args.norn, "key"], check=True, capture_output=True, text=True).stdout)
        first, clusters, start = free_ports(2 * PORTS), [], start_of_load(args.minutes)
        for at, is_closed in enumerate([False, not args.both_open]):
            clusters.append(Cluster(args.norn, directory, first + at * PORTS, is_closed))
            running.callback(clusters[-1].stop)
        for cluster in clusters:
            cluster.wait_for_answer()
        written = measure_writes(args, clusters, start)
        for process in clusters[0].processes + clusters[1].processes:
            settle(process.pid)
        return written | measure_queries(args, clusters, start + args.minutes * 60, directory)


def print_table(rounds):
    print(f"| mean of {len(rounds)} pairs | open | closed | more, % | standard error | least and most of a pair |\n" + "|---" * 6 + "|")
    for name in rounds[0]:
        pairs = [rows[name] for rows in rounds]
        means = " | ".join(f"{statistics.mean(column):.2f}" for column in zip(*pairs))
        more = [100 * (closed / opened - 1) for opened, closed in pairs]
        error = f"{statistics.stdev(more) / len(more) ** 0.5:.1f}" if len(more) > 1 else ""
        print(f"| {name} | {means} | {statistics.mean(more):.1f} | {error} | {min(more):.1f} to {max(more):.1f} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", required=True)
    parser.add_argument("--promload", required=True)
    for name, default in [("series", 100_000), ("minutes", 120), ("repeat", 5), ("rounds", 5)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--match", default="", help="only queries whose name contains this")
    parser.add_argument("--both-open", action="store_true", help="leave the second cluster open too, to see the error of the method")
    parser.set_defaults(set=["standard"])
    args = parser.parse_args()
    print_table([one_round(args) for _ in range(args.rounds)])


if __name__ == "__main__":
    main()
