#!/usr/bin/env python3
"""Asks Norn and its peers the same queries about the same samples and prints latency, CPU and memory side by side.

    bench/queries.py --promload PATH --data DIR [--norn PATH] [--prometheus PATH] [--victoria-metrics PATH]
                     [--series 100000] [--minutes 120] [--repeat 5] [--rounds 3] [--only NAME]... [--set NAME]... [--match TEXT]

Sets: `standard` is promload's own, `heavy` is heavy_queries.tsv. The samples end 65 minutes behind the border of a two-hour window, so Norn
has the last hour in memory. A second Norn, `norn-seam`, has the same samples earlier: they end 37 minutes behind the border, when half of that
hour is in a block. All systems run at once and get each query by turns, in several rounds, since the speed of a shared machine changes from
second to second.

What was ingested into DIR stays there and is used again by the next run. A system is restarted between the load and the queries, so that no
garbage of the load counts. CPU is that of the server, as /proc has it, per execution; peak memory is the most that was resident while the
queries of a set ran. Only processes started here are stopped.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

from beside import STOP_SECONDS_MAX, commands, cpu_seconds, free_port, memory_mb, promload, settle, wait_ready

WINDOW_SECONDS = 7200
# Minutes behind a window's border at which the samples end.
END_MINUTES = 65
SEAM = "norn-seam"
SEAM_END_MINUTES = 37
# Quick queries are repeated until Norn's turn takes this long: the median of a few runs of 0.3 ms varies by a third.
TURN_MS_MIN = 100
HERE = os.path.dirname(os.path.abspath(__file__))


def options(args, name, data):
    """Returns a system's command for data that ages and queries that are large, its ready path and its port."""
    port = free_port()
    config = os.path.join(args.data, "empty.yml")
    with open(config, "w") as out:
        out.write("global:\n  scrape_interval: 1h\n")
    name = "norn" if name == SEAM else name
    command, ready, _ = commands(args, port, data, config)[name]
    more = {
        "norn": [],
        "norn-before": [],
        "prometheus": ["--storage.tsdb.retention.time=10y", "--log.level=error"],
        "victoria-metrics": ["-retentionPeriod=10y", "-search.maxSeries=2000000", "-search.maxUniqueTimeseries=2000000"],
    }
    return command + [word for word in more[name] if word not in command], ready, port


class Server:
    """A system that runs over a directory."""

    def __init__(self, args, name, data):
        command, ready, port = options(args, name, data)
        self.url = f"http://127.0.0.1:{port}"
        with open(os.path.join(args.data, f"{name}.log"), "w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        self.pid = self.process.pid
        try:
            wait_ready(self.process, self.url + ready)
        except SystemExit:
            self.process.kill()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(timeout=STOP_SECONDS_MAX)

    def forget_peak(self):
        with open(f"/proc/{self.pid}/clear_refs", "w") as out:
            out.write("5")


def start_of_load(minutes):
    # Half an hour behind a border, the window before it becomes a block.
    border = (int(time.time()) - END_MINUTES * 60) // WINDOW_SECONDS * WINDOW_SECONDS
    return border + (END_MINUTES - minutes) * 60


def load(args, name, data):
    """Ingests the samples, unless the directory has them; returns their end."""
    meta_path = os.path.join(args.data, "load.json")
    if os.path.exists(meta_path):
        meta = json.load(open(meta_path))
    else:
        meta = {"start": start_of_load(args.minutes), "series": args.series, "minutes": args.minutes}
        json.dump(meta, open(meta_path, "w"))
    if (meta["series"], meta["minutes"]) != (args.series, args.minutes):
        sys.exit(f"{args.data} holds {meta}; take another directory for another load")
    start = meta["start"] - (END_MINUTES - SEAM_END_MINUTES) * 60 * (name == SEAM)
    done = os.path.join(args.data, f"{name}.loaded")
    if not os.path.exists(done):
        shutil.rmtree(data, ignore_errors=True)
        os.makedirs(data)
        with Server(args, name, data) as server:
            code, result = promload(args, "ingest", "--url", server.url + "/api/v1/write", "--series", args.series,
                                    "--duration", f"{args.minutes}m", "--start", start, "--rate", 0)
            if code != 0:
                sys.exit(f"{name} did not take all samples: {result}")
            settle(server.pid)
        open(done, "w").close()
    return start + args.minutes * 60


def sets(args):
    """Returns the sets asked for: name, and lines of name, query, range and step."""
    listed = subprocess.run([args.promload, "query", "--url", "x", "--list"], stdout=subprocess.PIPE, text=True, check=True)
    heavy = open(os.path.join(HERE, "heavy_queries.tsv")).read()
    texts = {"standard": listed.stdout, "heavy": heavy}
    for name in args.set or texts:
        lines = [line for line in texts[name].splitlines() if line and not line.startswith("#")]
        yield name, [line for line in lines if args.match in line.split("\t")[0]]


def ask(args, server, at, line, repeat=1):
    """Runs one query and returns its row, with CPU milliseconds per execution."""
    with tempfile.NamedTemporaryFile("w", suffix=".tsv") as one:
        one.write(line + "\n")
        one.flush()
        server.forget_peak()
        before = cpu_seconds(server.pid)
        _, result = promload(args, "query", "--url", server.url, "--file", one.name, "--at", at, "--repeat", repeat,
                             "--param", "nocache=1")
        used = cpu_seconds(server.pid) - before
    row = result["queries"][0]
    row["cpu_ms"] = used * 1000 / (repeat + 1)
    row["peak_mb"] = memory_mb(server.pid)[0]
    return row


def combined(rounds):
    """Returns one row for the rounds of a query."""
    if failed := [row for row in rounds if "error" in row]:
        return failed[0]
    figures = {"p50_ms": statistics.median, "cpu_ms": statistics.mean, "peak_mb": max}
    return rounds[0] | {key: combine(row[key] for row in rounds) for key, combine in figures.items()}


def measure(args, servers, ends, lines):
    """Returns the rows of a set by system and query."""
    rows = {name: {} for name in servers}
    for line in lines:
        once_ms = ask(args, servers["norn"], ends["norn"], line).get("p50_ms", TURN_MS_MIN)
        repeat = max(args.repeat, int(TURN_MS_MIN / once_ms))
        rounds = [[ask(args, servers[name], ends[name], line, repeat) for name in servers] for _ in range(args.rounds)]
        for name, of_system in zip(servers, zip(*rounds)):
            rows[name][line.split("\t")[0]] = combined(of_system)
    return rows


def cell(row):
    return "error" if "error" in row else f"{row['p50_ms']:.{2 if row['p50_ms'] < 1 else 1}f} ({row['cpu_ms']:.0f})"


def verdict(row, reference):
    if "error" in row or "error" in reference:
        return "error"
    if row["values_checksum"] == reference["values_checksum"]:
        return "same"
    if row["labels_checksum"] == reference["labels_checksum"]:
        return "labels same, values differ"
    return "differ"


def table(set_name, rows, reference):
    """Prints one set: a row for each query, then the sums."""
    names = list(rows)
    print(f"\n| {set_name}: p50 ms (server CPU ms) | " + " | ".join(names) + " | norn / best peer | at the seam | answers beside Prometheus |")
    print("|" + "---|" * (len(names) + 4))
    for query, mine in rows["norn"].items():
        of = {name: rows[name][query] for name in names}
        peers = [row["p50_ms"] for name, row in of.items() if not name.startswith("norn") and "p50_ms" in row]
        ratio = lambda row: f"{row['p50_ms'] / max(min(peers), 0.05):.2f}" if peers and "p50_ms" in row else ""
        same = verdict(mine, of[reference]) if reference in of else ""
        print(f"| {query} | " + " | ".join(cell(of[name]) for name in names) + f" | {ratio(mine)} | {ratio(of[SEAM])} | {same} |")
    for title, total in [("sum of p50, s", "p50_ms"), ("CPU of a pass, s", "cpu_ms")]:
        sums = [sum(row.get(total, 0) for row in rows[name].values()) for name in names]
        print(f"| **{title}** | " + " | ".join(f"{value / 1000:.3f}" for value in sums) + " | | | |")
    peaks = [max(row.get("peak_mb", 0) for row in rows[name].values()) for name in names]
    print("| **resident peak, MB** | " + " | ".join(f"{peak:.0f}" for peak in peaks) + " | | | |", flush=True)
    for query, mine in rows["norn"].items():
        if "error" in mine:
            print(f"{query}: {mine['error']}", file=sys.stderr)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--promload", required=True)
    parser.add_argument("--data", required=True, help="where the systems' data are kept between runs")
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--norn-before", help="another build of Norn, to compare with")
    parser.add_argument("--prometheus", default=shutil.which("prometheus"))
    parser.add_argument("--victoria-metrics", default=shutil.which("victoria-metrics"))
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--minutes", type=int, default=120)
    parser.add_argument("--repeat", type=int, default=5, help="runs of a query in a turn; more of a quick one")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", action="append", help="beside Norn, measure only this system")
    parser.add_argument("--set", action="append", choices=["standard", "heavy"], help="only this set")
    parser.add_argument("--match", default="", help="only queries whose name contains this")
    args = parser.parse_args()
    os.makedirs(args.data, exist_ok=True)
    names = [name for name in commands(args, 0, "", "") if not args.only or name in ["norn", *args.only]]
    names.insert(names.index("norn") + 1, SEAM)
    ends = {name: load(args, name, os.path.join(args.data, name)) for name in names}
    with contextlib.ExitStack() as running:
        servers = {name: running.enter_context(Server(args, name, os.path.join(args.data, name))) for name in names}
        for name, server in servers.items():
            # A querier learns from the first answer how much its heads hold.
            ask(args, server, ends[name], "first\tup\t0\t0")
            settle(server.pid)
        for set_name, lines in sets(args):
            table(set_name, measure(args, servers, ends, lines), "prometheus")


if __name__ == "__main__":
    main()
