#!/usr/bin/env python3
"""Measures queries over three clusters that are a long way off, and what happens when one of them is dead or silent.

Each cluster is a `norn standalone` with its own samples; between them and the querier over them a relay delays, throttles, counts, stalls
and cuts. With --thanos, a Thanos Querier in distributed mode asks the same clusters by the same way; with --peer, one cluster runs that
release. What was ingested into --data stays there and is used again by the next run.

All clusters share this machine, so queries over all of them are also timed with relays that let one cluster work at a time. The time
that each waited for its turn is subtracted: that is what a machine for each would give.
"""

import argparse
import asyncio
import fcntl
import json
import os
import selectors
import socket
import statistics
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path

from harness import client, systems
from harness.command import parser_of, print_head, print_row
from harness.processes import Lab
from harness.promload import Promload, replay_start

NAMES = ["eu", "us", "asia"]
PEER_NAME = "us"
QUERIES = ["sum_rate_by_job_instant", "sum_rate_by_job_1h", "histogram_quantile_instant", "histogram_quantile_1h", "topk_rate",
           "topk_gauge", "error_ratio_1h", "join_group_left", "quantile_by_job_1h", "avg_over_time_1h", "long_range_rate_2h",
           "api_label_values_pod"]
TIMEOUT_SECONDS = 2
# The differences are smaller than the noise of one query.
ONE_MORE_ROUNDS_PER_REPEAT = 8
# How HTTP/2 begins, and what a frame of it is.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD_BYTES = 9
DATA, HEADERS, RESET, SETTINGS, PING = 0, 1, 3, 4, 6
END_STREAM = 1
# A message without content: its length. Who sends it listens for news, and is no work.
EMPTY_BYTES = 5


class Relay:
    """A process of its own that passes connections of HTTP/2 on; commands are lines on its standard input."""

    def __init__(self, lab, args, target):
        self.port = lab.ports(1)
        arguments = [sys.executable, __file__, "--relay", str(self.port), target, os.path.join(args.data, "turn"), str(args.megabits)]
        self.process = lab.enter_context(subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        lab.callback(self.process.kill)
        self.say(f"open {args.round_trip_ms}")

    def say(self, command):
        """Gives a command; returns the bytes that came back from the target since the last one, and its turns since then."""
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()
        return json.loads(self.process.stdout.readline())


class Turns:
    """Lets the targets of all relays that share a file work one after the other."""

    def __init__(self, path):
        self.file, self.calls, self.is_on = open(path, "w"), set(), False
        # Of each turn: when it was asked for, began and ended, in seconds of a clock that all processes share.
        self.taken = []

    async def begin(self, call):
        if self.is_on and not self.calls:
            asked = time.monotonic()
            await asyncio.to_thread(fcntl.flock, self.file, fcntl.LOCK_EX)
            self.taken.append([asked, time.monotonic()])
        if self.is_on:
            self.calls.add(call)

    def end(self, call):
        if call in self.calls:
            self.calls.remove(call)
            if not self.calls:
                self.taken[-1].append(time.monotonic())
                fcntl.flock(self.file, fcntl.LOCK_UN)


async def relay(port, target, turn_file, megabits):
    """Passes frames on, each direction half of the delay later and at a limited rate, until its standard input ends."""
    way = {"delay": 0.0, "is_open": asyncio.Event(), "bytes": 0, "connections": set()}
    way["is_open"].set()
    turns = Turns(turn_file)
    # By direction: when the link has sent all that it was given.
    link_free_at = {False: 0.0, True: 0.0}

    async def pump(reader, writer, connection, is_answer):
        queue = asyncio.Queue(maxsize=4096)

        async def deliver():
            while (item := await queue.get()) is not None:
                due, kind, stream, data = item
                await asyncio.sleep(max(0.0, due - time.monotonic()))
                await way["is_open"].wait()
                if not is_answer and kind == DATA and len(data) > HEAD_BYTES + EMPTY_BYTES:
                    await turns.begin((connection, stream))
                writer.write(data)
                await writer.drain()
            writer.close()

        delivery = asyncio.create_task(deliver())
        try:
            if not is_answer:
                await queue.put((0.0, None, 0, await reader.readexactly(len(PREFACE))))
            while True:
                head = await reader.readexactly(HEAD_BYTES)
                data = head + await reader.readexactly(int.from_bytes(head[:3]))
                kind, flags, stream = head[3], head[4], int.from_bytes(head[5:])
                way["bytes"] += len(data) if is_answer else 0
                if kind == RESET or is_answer and kind in (DATA, HEADERS) and flags & END_STREAM:
                    turns.end((connection, stream))
                link_free_at[is_answer] = max(link_free_at[is_answer], time.monotonic()) + len(data) * 8 / (float(megabits) * 1e6)
                await queue.put((link_free_at[is_answer] + way["delay"], kind, stream, data))
        except (OSError, asyncio.IncompleteReadError):
            pass
        await queue.put(None)
        await asyncio.gather(delivery, return_exceptions=True)

    async def accept(reader, writer):
        if way["delay"] is None:
            return writer.transport.abort()
        host, _, number = target.rpartition(":")
        there, to = await asyncio.open_connection(host, int(number))
        way["connections"] |= {writer, to}
        await asyncio.gather(pump(reader, to, writer, False), pump(there, writer, writer, True))
        for call in [call for call in turns.calls if call[0] is writer]:
            turns.end(call)
        way["connections"] -= {writer, to}

    server = await asyncio.start_server(accept, "127.0.0.1", port)
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    while line := (await lines.readline()).decode().split():
        if line[0] == "open":
            way["delay"] = float(line[1]) / 2000
            way["is_open"].set()
        elif line[0] == "stall":
            way["is_open"].clear()
        elif line[0] == "cut":
            way["delay"] = None
            for writer in way["connections"]:
                writer.transport.abort()
        elif line[0] == "turns":
            turns.is_on = line[1] == "on"
        print(json.dumps([way["bytes"], turns.taken]), flush=True)
        way["bytes"], turns.taken = 0, []
    server.close()


def start_cluster(lab, args, number):
    """Starts a cluster, and gives it its samples unless it has them; returns it, their end, and the address for other queriers."""
    name, address = NAMES[number], lab.address()
    config = {"global": {"external_labels": {"region": name}}, "norn": {"cluster": {"name": name}, "global": {"listen_address": address}}}
    cluster = systems.standalone(lab, args.peer if args.peer and name == PEER_NAME else args.norn, name=name, config=config)
    if not (cluster.home / "end").exists():
        start = replay_start(args.minutes * 60)
        flags = {"series": args.series, "duration": f"{args.minutes}m", "start": start, "seed": 42 + number}
        Promload(lab, args.promload).run("ingest", url=cluster.write_urls, **flags)
        cluster.file("end", start + args.minutes * 60)
    return cluster, int((cluster.home / "end").read_text()), address


def start_over(lab, args, name, relays):
    """Starts a querier over clusters; one with several relays has several queriers."""
    clusters = {cluster: [f"127.0.0.1:{relay.port}" for relay in those] for cluster, those in relays}
    return systems.global_querier(lab, args.norn, clusters, f"--query.cluster-timeout={TIMEOUT_SECONDS}s", name=name)


def ask(args, system, row, at):
    """Returns the median of a query's time, ms, or why it failed."""
    report = Promload(system.lab, args.promload).query(system.url, row, at, args.repeat)
    return report.get("p50_ms", report.get("error"))


def path_of(row, at):
    """Returns the request of a row of promload's list."""
    _, query, length, step = row
    start = at - int(length.rstrip("s"))
    if query.startswith("@values "):
        return f"label/{query.split()[1]}/values?start={start}&end={at}"
    path = "query_range" if start < at else "query"
    return f"{path}?" + urllib.parse.urlencode({"query": query, "time": at, "start": start, "end": at, "step": step, "nocache": 1})


def fetch(url, row, at):
    """Asks once; returns how long that took, ms."""
    began = time.monotonic()
    client.get(f"{url}/api/v1/{path_of(row, at)}")
    return (time.monotonic() - began) * 1000


def ask_by_turns(args, clusters, relays, url, row, at):
    """Returns three medians, ms: the slowest cluster by itself, all of them with a machine for each, and the difference of the two.

    Both are timed in each round, since the speed of a shared machine changes from second to second. By themselves the clusters take
    turns too, so that each finds the processor's caches filled by the others."""
    for relay in relays:
        relay.say("turns on")
    rounds = []
    for _ in range(args.repeat):
        alone = max(fetch(cluster.url, row, at) for cluster in clusters)
        took = fetch(url, row, at)
        turns = [relay.say("count")[1] for relay in relays]
        ended = max(taken[-1][2] for taken in turns)
        without_waiting = max(taken[-1][2] - sum(began - asked for asked, began, _ in taken) for taken in turns)
        apart = took - (ended - without_waiting) * 1000
        rounds.append((alone, apart, apart - alone))
    for relay in relays:
        relay.say("turns off")
    return [statistics.median(column) for column in zip(*rounds)]


def round_trip_ms(args, relay):
    """Returns the median time of an HTTP/2 ping through a relay, which is a little more than its delay."""
    times = []
    with socket.create_connection(("127.0.0.1", relay.port), timeout=60) as connection, connection.makefile("rb") as answers:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(PREFACE + bytes([0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]))
        for _ in range(args.repeat):
            began = time.monotonic()
            connection.sendall(bytes([0, 0, 8, PING, 0, 0, 0, 0, 0]) + bytes(8))
            kind = None
            while kind != PING:
                head = answers.read(HEAD_BYTES)
                kind = head[3]
                answers.read(int.from_bytes(head[:3]))
            times.append((time.monotonic() - began) * 1000)
    return statistics.median(times)


def time_one(url, query, **more):
    """Asks once; returns milliseconds, status, and the error or the warnings."""
    began = time.monotonic()
    status, text = client.send(client.api_url(url, "query", query=query, **more))
    took = (time.monotonic() - began) * 1000
    answer = json.loads(text)
    return took, status, answer.get("error") or " ".join(answer.get("warnings", []))


def median_of(args, url, query, **more):
    return statistics.median(time_one(url, query, **more)[0] for _ in range(args.repeat))


def measure_queries(args, clusters, relays, over, thanos, at):
    """Prints a row a query: alone and over all, with the bytes that the last cluster sent for one execution."""
    round_trip = round_trip_ms(args, relays[0])
    print(f"A round trip takes {round_trip:.1f} ms")
    titles = ["slowest cluster alone, ms", "all three, ms", "with a machine for each, ms",
              "the latter less alone and a round trip, ms", "kB from one cluster"]
    titles += ["Thanos, ms", "kB from one cluster to Thanos"] if thanos else []
    print_head("query", *titles)
    sums = [0, 0]
    rows = Promload(over.lab, args.promload).standard_queries()
    for name in QUERIES:
        row = rows[name]
        relays[-1].say("count")
        far = ask(args, over, row, at)
        sent = [relays[-1].say("count")[0] / (args.repeat + 1)]
        alone, apart, more = ask_by_turns(args, clusters, relays, over.url, row, at)
        cells = [alone, far, apart, more - round_trip, sent[0] / 1000]
        relays[-1].say("count")
        if thanos:
            theirs = ask(args, thanos, row, at)
            sent.append(relays[-1].say("count")[0] / (args.repeat + 1))
            cells += [theirs, sent[1] / 1000]
        sums = [total + more for total, more in zip(sums, sent + [0])]
        print_row(name, *cells)
    print(f"\nFrom one cluster for all of them: {sums[0] / 1000:.0f} kB; to Thanos {sums[1] / 1000:.0f} kB")


def measure_one_more(args, over, over_two, at):
    """Prints what a third cluster adds to a query: the median of the differences within each round."""
    # A query that is no work, so that three clusters need not wait for two cores.
    of_two = 'sum(absent_metric{region=~"eu|us"})'
    of_all = 'sum(absent_metric{region=~"eu|us|asia"})'
    print("\n| a query without series, with a third cluster | ms more |\n|---|---|")
    for case, query in {"left out by its label": of_two, "asked": of_all}.items():
        # The two queriers take turns, so that both have been idle equally long.
        more = lambda: time_one(over.url, query, time=at)[0] - time_one(over_two.url, of_two, time=at)[0]
        differences = [more() for _ in range(ONE_MORE_ROUNDS_PER_REPEAT * args.repeat)]
        print(f"| {case} | {statistics.median(differences):.2f} |", flush=True)


def measure_losses(args, relays, over, doubled, at):
    """Prints what a query takes while a cluster is dead or silent."""
    query, part = "sum(up)", {"time": at, "partial_response": "true"}
    print("\n| one cluster of three | ms |\n|---|---|")
    print(f"| `{query}` of all three | {median_of(args, over.url, query, time=at):.1f} |", flush=True)
    relays[-1].say("cut")
    began = time.monotonic()
    while time_one(over.url, query, time=at)[1] == 200:
        time.sleep(0.05)
    print(f"| cut: until the first error | {(time.monotonic() - began) * 1000:.0f} |")
    took, status, error = time_one(over.url, query, time=at)
    print(f"| cut, strict: {status} {error} | {took:.1f} |")
    print(f"| cut, partial | {median_of(args, over.url, query, **part):.1f} |", flush=True)
    relays[-1].say(f"open {args.round_trip_ms}")
    while time_one(over.url, query, time=at)[1] != 200:
        time.sleep(0.1)
    relays[-1].say("stall")
    took, status, warning = time_one(over.url, query, **part)
    print(f"| silent, partial, timeout {TIMEOUT_SECONDS} s: {status} {warning} | {took:.1f} |", flush=True)
    # Of a cluster with two queriers, one is silent.
    times = [time_one(doubled.url, query, time=at) for _ in range(args.repeat)]
    worst = max(times)
    print(f"| one of its two queriers is silent, slowest of {args.repeat}: {worst[1]} {worst[2]} | {worst[0]:.1f} |")
    relays[-1].say(f"open {args.round_trip_ms}")


def main():
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--data", type=Path, required=True, help="where the clusters' data are kept between runs")
    parser.add_argument("--thanos", metavar="DIR", help="the directory of that program")
    parser.add_argument("--peer", help="an earlier release, for one of the clusters")
    parser.add_argument("--series", type=int, default=100_000, help="of each cluster")
    parser.add_argument("--minutes", type=int, default=120)
    parser.add_argument("--round-trip-ms", type=int, default=80)
    parser.add_argument("--megabits", type=int, default=1000, help="per second, of each relay in each direction")
    parser.add_argument("--repeat", type=int, default=5)
    args = parser.parse_args()
    with Lab(args.port, args.data) as lab:
        clusters, ends, addresses = zip(*(start_cluster(lab, args, number) for number in range(len(NAMES))))
        relays = [Relay(lab, args, address) for address in addresses]
        over = start_over(lab, args, "over", [(name, [relay]) for name, relay in zip(NAMES, relays)])
        over_two = start_over(lab, args, "over-two", [(name, [relay]) for name, relay in zip(NAMES[:2], relays)])
        doubled = start_over(lab, args, "doubled", [(NAMES[-1], [relays[-1], Relay(lab, args, addresses[-1])])])
        thanos = None
        if args.thanos:
            endpoints = [f"127.0.0.1:{relay.port}" for relay in relays]
            flags = ["--query.mode=distributed", "--query.promql-engine=thanos"]
            thanos = systems.thanos_querier(systems.System(lab, "thanos"), args.thanos, endpoints, *flags)
        measure_queries(args, clusters, relays, over, thanos, min(ends))
        measure_one_more(args, over, over_two, min(ends))
        measure_losses(args, relays, over, doubled, min(ends))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--relay"]:
        # With epoll, a delay would be rounded up to a millisecond.
        asyncio.SelectorEventLoop(selectors.SelectSelector()).run_until_complete(relay(int(sys.argv[2]), *sys.argv[3:]))
    else:
        main()
