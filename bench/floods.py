#!/usr/bin/env python3
"""Sends many large or stalled requests at once to `norn standalone`; ordinary writes and queries go on beside them.

    bench/floods.py --norn PATH [--senders 32] [--flood NAME] [-- FLAG OF NORN ...]

Each flood gets a new process. Printed: its peak of memory, the answers to the flood, and failures and the longest latency of the
ordinary requests. Everything runs on 127.0.0.1 and stops by itself. Needs nothing but Python 3.
"""

import argparse
import gzip
import http.client
import json
import re
import subprocess
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from beside import free_port, wait_ready
from explosion import field, snappy, write_request

PROTOBUF = {"Content-Type": "application/x-protobuf"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
STALLED_SENDERS = 200
STALL_SECONDS = 10
ANSWER_SECONDS_MAX = 120


def write(name, count):
    series = [[("__name__", name), ("id", str(at))] for at in range(count)]
    return "/api/v1/write", PROTOBUF, snappy(write_request(series, int(time.time() * 1000)))


def otlp():
    metrics = field(1, field(2, field(2, b"") * 1_000_000))
    return "/api/v1/otlp/v1/metrics", PROTOBUF | {"Content-Encoding": "gzip"}, gzip.compress(metrics)


def alerts():
    posted = [{"labels": {"id": str(at)}, "annotations": {"a": "b"}} for at in range(50_000)]
    return "/api/v2/alerts", {"Content-Type": "application/json"}, json.dumps(posted).encode()


FLOODS = {
    "write": lambda: write("flood", 500_000),
    "otlp": otlp,
    "alerts": alerts,
    "patterns": lambda: ("/api/v1/series", FORM, b"&".join(b"match[]={a=~`\\pL{50}%d`}" % at for at in range(20))),
    "stalled": lambda: ("/api/v1/write", PROTOBUF | {"Content-Length": "1000"}, b"x"),
}


def send(port, request, seconds=ANSWER_SECONDS_MAX):
    """Returns the status, or the name of the error."""
    path, headers, body = request
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=seconds)) as connection:
        try:
            connection.request("POST", path, body, headers)
            return connection.getresponse().status
        except OSError as error:
            return type(error).__name__


def flood(args, name, port):
    request = FLOODS[name]()
    senders, seconds = (STALLED_SENDERS, STALL_SECONDS) if name == "stalled" else (args.senders, ANSWER_SECONDS_MAX)
    latencies = []
    failed = 0
    with ThreadPoolExecutor(senders) as pool:
        sent = [pool.submit(send, port, request, seconds) for _ in range(senders)]
        while not latencies or not all(one.done() for one in sent):
            for ordinary in write("steady", 2000), ("/api/v1/query", FORM, b"query=count(steady)"):
                began = time.monotonic()
                failed += send(port, ordinary) not in (200, 204)
                latencies.append(time.monotonic() - began)
            time.sleep(0.1)
    answers = dict(Counter(one.result() for one in sent))
    return f"{len(request[2])} bytes each, answers {answers}; {failed} of {len(latencies)} others failed, longest {max(latencies):.2f} s"


def measure(args, name, work):
    (work / "alertmanager.yml").write_text("route: {receiver: nobody}\nreceivers: [{name: nobody}]\n")
    port = free_port()
    flags = [f"--web.listen-address=127.0.0.1:{port}", "--alertmanager.config-file=alertmanager.yml", *args.flags]
    with subprocess.Popen([args.norn.resolve(), "standalone", *flags], cwd=work, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT) as process:
        try:
            wait_ready(process, f"http://127.0.0.1:{port}/-/ready")
            report = flood(args, name, port)
            peak = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
            memory = f"peak {int(peak[1]) // 1024} MiB" if peak else "the process died"
            print(f"{name}: {memory}; {report}", flush=True)
        finally:
            process.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", type=Path, required=True)
    parser.add_argument("--senders", type=int, default=32)
    parser.add_argument("--flood", choices=FLOODS, action="append")
    parser.add_argument("flags", nargs="*")
    args = parser.parse_args()
    for name in args.flood or FLOODS:
        with tempfile.TemporaryDirectory() as work:
            measure(args, name, Path(work))


if __name__ == "__main__":
    main()
