#!/usr/bin/env python3
"""Has agents and servers scrape the same targets at the same time, and send them to a receiver that only counts requests.

It prints processor time and memory. A server runs with and without the receiver, so the difference is the cost of sending.
It needs the packages of bench/requirements.txt.
"""

import argparse
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import systems
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.systems import System
from harness.usage import watch
from workload.pods import make_pods, parse_series
from workload.targets import Targets, make_pages

SENDERS = ("norn-agent", "prometheus-agent", "vmagent", "norn", "norn-alone", "prometheus", "prometheus-alone")
# Until the targets are discovered, and every series has been sent.
WARM_SECONDS = 50


def serve_receiver(lab: Lab, requests: Counter[str]) -> str:
    """Returns the address of a receiver that counts the requests for each path."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            requests[self.path.strip("/")] += 1
            self.send_response_only(204)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", lab.ports(1)), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    lab.callback(server.shutdown)
    return f"127.0.0.1:{server.server_port}"


def start_sender(lab: Lab, args: argparse.Namespace, name: str, targets: Targets, receiver: str) -> System:
    url = f"http://{receiver}/{name}"
    config = targets.make_config() | {"remote_write": [] if name.endswith("-alone") else [{"url": url}]}
    if name.startswith("norn"):
        return systems.standalone(lab, args.norn, *["--agent"] * name.endswith("-agent"), name=name, config=config)
    if name in ("prometheus", "prometheus-alone"):
        return systems.prometheus(lab, args.peers, name=name, config=config)
    system = System(lab, name)
    address = lab.address()
    if name == "vmagent":
        flags = [f"-promscrape.config={system.file('vmagent.yml', targets.make_config())}", f"-httpListenAddr={address}"]
        flags += [f"-remoteWrite.{flag}" for flag in (f"url={url}", "forcePromProto", f"tmpDataPath={system.home}/queue")]
        return systems.single_server(system, address, [f"{args.peers}/vmagent", *flags])
    flags = [f"--config.file={system.file('prometheus.yml', config)}", f"--storage.agent.path={system.home}/data"]
    return systems.single_server(
        system, address, [f"{args.peers}/prometheus", "--agent", *flags, f"--web.listen-address={address}"]
    )


def main() -> None:
    parser = parser_of(__doc__, "norn", "peers")
    parser.add_argument("--targets", type=int, default=150)
    parser.add_argument("--series", type=parse_series, default=1000, help="of each target")
    parser.add_argument("--interval", type=int, default=15, help="seconds")
    parser.add_argument("--rounds", type=int, default=9, help="the intervals that are measured")
    args = parser.parse_args()
    seconds = args.rounds * args.interval
    requests: Counter[str] = Counter()
    with Lab(args.port) as lab:
        pods = make_pods(args.targets, args.series, args.interval, 0, WARM_SECONDS + seconds)
        targets = Targets(lab, make_pages(pods), args.interval)
        receiver = serve_receiver(lab, requests)
        senders = [start_sender(lab, args, name, targets, receiver) for name in SENDERS]
        time.sleep(WARM_SECONDS)
        requests.clear()
        usages = watch(senders, time.time() + seconds)
        samples_per_second = args.targets * args.series / args.interval
        columns = [
            {
                "µs a sample": usage.millicores() * 1000 / samples_per_second,
                "steady MB": usage.median_megabytes(),
                "requests": requests[usage.system.name],
            }
            for usage in usages
        ]
        print_columns(f"{args.targets * args.series:,} series every {args.interval} s", SENDERS, columns)


if __name__ == "__main__":
    main()
