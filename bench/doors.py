#!/usr/bin/env python3
"""What closed doors cost: the same writes and queries to two small clusters, one open, one with TLS and users for HTTP and with certificates and
a key between its processes.

    bench/doors.py --promload PATH --norn PATH [--series 50000] [--minutes 10] [--repeat 10] [--rounds 8]

Each has three ingesters and a querier. The requests are those of beside.py and of the standard set of queries.py; the load generator speaks no
TLS, so they are recorded from it first. They go to both clusters by turns over connections that stay open, so whatever else the machine does
meets both alike. Two equal clusters differ by some percent, so each round starts a new pair. Processor time is that of all processes of
a cluster. Everything runs on 127.0.0.1 and stops by itself. Needs Python 3 and openssl.
"""

import argparse
import http.client
import http.server
import os
import ssl
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from beside import cpu_seconds
from explosion import free_ports

PROCESSES = ["ingester-0", "ingester-1", "ingester-2", "querier"]
QUERIER = PROCESSES.index("querier")
PORTS = 3 * len(PROCESSES)
# The user `me` with the password `secret`.
WEB = """
tls_server_config: {cert_file: own.pem, key_file: own.key}
basic_auth_users: {me: $2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS}
"""
HEADERS = {"Authorization": "Basic bWU6c2VjcmV0"}
FIRST_ANSWER_SECONDS_MAX = 120
ROWS = ["writes: median latency, ms", "less the client's own work", "processor time, s",
        "queries: sum of median latencies, ms", "less the client's own work", "processor time, s"]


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
    """Three ingesters and a querier, open or closed."""

    def __init__(self, norn, directory, first, is_closed, shards=3):
        self.first, self.is_closed, self.processes, self.connections = first, is_closed, [], {}
        self.context = ssl.create_default_context(cafile=f"{directory}/ca.pem") if is_closed else None
        ingesters = ", ".join(f"{{name: ingester-{at}, address: '127.0.0.1:{first + 2 * at}'}}" for at in range(3))
        tls = f"key_file: {directory}/key, tls: {{cert_file: {directory}/own.pem, key_file: {directory}/own.key, ca_file: {directory}/ca.pem}}, "
        for at, name in enumerate(PROCESSES):
            home = f"{directory}/{'closed' if is_closed else 'open'}/{name}"
            os.makedirs(home)
            otlp = "" if name == "querier" else f", otlp_listen_address: '127.0.0.1:{first + 2 * len(PROCESSES) + at}'"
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

    def ask(self, process, method, path, body=None, headers={}):
        """Sends one request over the process's connection; returns status, answer, and the seconds in all and of the client's own work."""
        port = self.first + 2 * process + 1
        if process not in self.connections:
            self.connections[process] = (http.client.HTTPSConnection("127.0.0.1", port, context=self.context) if self.is_closed
                                         else http.client.HTTPConnection("127.0.0.1", port))
        connection, began, worked = self.connections[process], time.perf_counter(), time.thread_time()
        try:
            connection.request(method, path, body, {**headers, **HEADERS})
            answer = connection.getresponse()
            return answer.status, answer.read(), (time.perf_counter() - began, time.thread_time() - worked)
        except OSError as error:
            connection.close()
            return 0, str(error).encode(), (0, 0)

    def is_answering(self):
        return self.ask(QUERIER, "GET", "/api/v1/query?query=up")

    def cpu(self):
        return sum(cpu_seconds(process.pid) for process in self.processes)

    def stop(self):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            process.wait(60)


def until_answered(cluster, what, ask):
    end = time.time() + FIRST_ANSWER_SECONDS_MAX
    while time.time() < end:
        status, text, _ = ask()
        if 200 <= status < 300:
            return
        if any(process.poll() is not None for process in cluster.processes):
            sys.exit("a process ended at its start")
        time.sleep(0.2)
    sys.exit(f"{what} of the {'closed' if cluster.is_closed else 'open'} cluster: {status} {text[:300]}")


def record(args, answer, command, path, *words):
    """Returns the requests that the load generator sends, as method, path, body and headers; `answer` gives each its response."""
    requests = []

    class Recorder(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            requests.append((self.command, self.path, body, {name: value for name, value in self.headers.items() if name.lower() != "host"}))
            text = answer(*requests[-1])
            self.send_response(200)
            self.send_header("Content-Length", len(text))
            self.end_headers()
            self.wfile.write(text)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Recorder) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}{path}"
        subprocess.run([args.promload, command, "--url", url, *map(str, words)], capture_output=True)
        server.shutdown()
    return requests or sys.exit(f"promload {command} sent nothing")


def compare(clusters, requests, group):
    """Sends each request to both by turns. Returns for each cluster the median latency in ms, summed over groups of so many requests;
    the same less the client's work; and the cluster's processor time in seconds."""
    before, times = [cluster.cpu() for cluster in clusters], [[], []]
    for turn, request in enumerate(requests):
        # Who comes first changes, since the second one finds warm caches.
        for at in (0, 1) if turn % 2 else (1, 0):
            status, text, (seconds, worked) = clusters[at].ask(*request)
            if not 200 <= status < 300:
                sys.exit(f"{status} {text[:300]}")
            times[at].append((seconds * 1000, (seconds - worked) * 1000))
    medians = lambda column: sum(statistics.median(column[at:at + group]) for at in range(0, len(column), group))
    return [[*map(medians, zip(*own)), cluster.cpu() - start] for cluster, own, start in zip(clusters, times, before)]


def measure(args, clusters, start, writes):
    """Returns for each of ROWS the figures of the open cluster and of the closed one."""
    for cluster in clusters:
        until_answered(cluster, "the first write", lambda: cluster.ask(0, *writes[0]))
        until_answered(cluster, "the first query", cluster.is_answering)
    written = compare(clusters, [(turn % QUERIER, *request) for turn, request in enumerate(writes)], len(writes))
    # Both answer, so that both have filled their caches before they are timed.
    answer = lambda *request: [cluster.ask(QUERIER, *request) for cluster in clusters][0][1]
    queries = record(args, answer, "query", "", "--at", start + args.minutes * 60, "--repeat", 1, "--param", "nocache=1")
    queries = {request[:3]: request for request in queries}.values()
    asked = compare(clusters, [(QUERIER, *request) for request in queries for _ in range(args.repeat)], args.repeat)
    return [*zip(*written), *zip(*asked)]


def one_round(args, start, writes):
    with tempfile.TemporaryDirectory() as directory:
        certificates(directory)
        open(f"{directory}/web.yml", "w").write(WEB)
        open(f"{directory}/key", "w").write(subprocess.run([args.norn, "key"], check=True, capture_output=True, text=True).stdout)
        first = free_ports(2 * PORTS)
        clusters = [Cluster(args.norn, directory, first + at * PORTS, is_closed) for at, is_closed in enumerate([False, True])]
        try:
            return measure(args, clusters, start, writes)
        finally:
            for cluster in clusters:
                cluster.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", required=True)
    parser.add_argument("--promload", required=True)
    for name, default in [("series", 50_000), ("minutes", 10), ("repeat", 10), ("rounds", 8)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    start = int(time.time()) // 60 * 60 - args.minutes * 60
    writes = record(args, lambda *_: b"", "ingest", "/api/v1/write", "--series", args.series, "--start", start,
                    "--duration", f"{args.minutes}m", "--concurrency", 1)
    rounds = [one_round(args, start, writes) for _ in range(args.rounds)]
    print(f"| mean of {args.rounds} rounds | open | closed | more | least and most of a round |\n|---|---|---|---|---|")
    for name, pairs in zip(ROWS, zip(*rounds)):
        is_open, is_closed = map(statistics.mean, zip(*pairs))
        more = [100 * (closed / opened - 1) for opened, closed in pairs]
        print(f"| {name} | {is_open:.2f} | {is_closed:.2f} | {100 * (is_closed / is_open - 1):.1f} % | {min(more):.0f} to {max(more):.0f} % |")


if __name__ == "__main__":
    main()
