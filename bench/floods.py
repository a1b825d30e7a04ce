#!/usr/bin/env python3
"""Sends many large or stalled requests at once to `norn standalone`; ordinary writes and queries go on beside them.

Each flood gets a new process. Flags after `--` are given to it.
"""

import argparse
import gzip
import json
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness import client
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.systems import System, standalone
from harness.wire import field, one_sample_each

PROTOBUF = {"Content-Type": "application/x-protobuf"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
STALLED_SENDERS = 200
STALL_SECONDS = 10
ANSWER_SECONDS_MAX = 120

# A path, headers and a body.
Request = tuple[str, dict[str, str], bytes]


def write(name: str, count: int) -> Request:
    return "/api/v1/write", PROTOBUF, one_sample_each(({"__name__": name, "id": str(at)} for at in range(count)), time.time())


def otlp() -> Request:
    metrics = field(1, field(2, field(2, b"") * 1_000_000))
    return "/api/v1/otlp/v1/metrics", PROTOBUF | {"Content-Encoding": "gzip"}, gzip.compress(metrics)


def alerts() -> Request:
    posted = [{"labels": {"id": str(at)}, "annotations": {"a": "b"}} for at in range(50_000)]
    return "/api/v2/alerts", {"Content-Type": "application/json"}, json.dumps(posted).encode()


FLOODS: dict[str, Callable[[], Request]] = {
    "write": lambda: write("flood", 500_000),
    "otlp": otlp,
    "alerts": alerts,
    "patterns": lambda: ("/api/v1/series", FORM, b"&".join(b"match[]={a=~`\\pL{50}%d`}" % at for at in range(20))),
    "stalled": lambda: ("/api/v1/write", PROTOBUF | {"Content-Length": "1000"}, b"x"),
}


def send(norn: System, request: Request, seconds: int = ANSWER_SECONDS_MAX) -> int | str:
    """Returns the status, or the name of the error."""
    path, headers, body = request
    try:
        return client.send(norn.url + path, body, headers | client.NO_KEEP_ALIVE, seconds)[0]
    except OSError as error:
        return type(error).__name__


def flood(lab: Lab, args: argparse.Namespace, name: str) -> None:
    config = lab.home / "alertmanager.yml"
    config.write_text("route: {receiver: nobody}\nreceivers: [{name: nobody}]\n")
    norn = standalone(lab, args.norn, f"--alertmanager.config-file={config}", *args.flags)
    request = FLOODS[name]()
    senders, seconds = (STALLED_SENDERS, STALL_SECONDS) if name == "stalled" else (args.senders, ANSWER_SECONDS_MAX)
    latencies: list[float] = []
    failed = 0
    with ThreadPoolExecutor(senders) as pool:
        sent = [pool.submit(send, norn, request, seconds) for _ in range(senders)]
        while not latencies or not all(one.done() for one in sent):
            for ordinary in write("steady", 2000), ("/api/v1/query", FORM, b"query=count(steady)"):
                began = time.monotonic()
                failed += send(norn, ordinary) not in (200, 204)
                latencies.append(time.monotonic() - began)
            time.sleep(0.1)
    answers = dict(Counter(one.result() for one in sent))
    peak = norn.megabytes("VmHWM") or "the process died"
    print_row(name, len(request[2]), answers, peak, f"{failed} of {len(latencies)}", max(latencies))


def main() -> None:
    parser = parser_of(__doc__, "norn")
    parser.add_argument("--senders", type=int, default=32)
    parser.add_argument("--flood", choices=FLOODS, action="append")
    parser.add_argument("flags", nargs="*")
    args = parser.parse_args()
    print_head("flood", "bytes of a request", "answers", "peak memory, MB", "other requests that failed", "their slowest, s")
    for name in args.flood or FLOODS:
        with Lab(args.port) as lab:
            flood(lab, args, name)


if __name__ == "__main__":
    main()
