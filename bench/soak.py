#!/usr/bin/env python3
"""Steady load with series churn and short windows: do memory, disk, threads and open files level off?

Three ingesters, a querier, a gateway and a compactor. A dashboard's query runs every few seconds. Prints the mean of each part of
the run, of all processes together, and then reads a tenth of the pods back.
"""

import argparse
import statistics
import subprocess
import time
from pathlib import Path

from local_cluster import LocalCluster, local_cluster, report_of

PARTS = 6
INTERVAL_SECONDS = 15
LOOK_SECONDS = 10
QUERY = "sum by (job) (rate(process_cpu_seconds_total[1m]))"


def look(cluster: LocalCluster) -> dict[str, float]:
    # Files come and go meanwhile, which du reports and survives.
    sizes = subprocess.run(
        ["du", "-sk", *cluster.ingesters()], cwd=cluster.home, capture_output=True, text=True, check=False
    ).stdout
    return {
        "memory, MB": sum(cluster.status(name, "RssAnon") for name in cluster.processes) / 1024,
        "memory of ingesters, MB": sum(cluster.status(name, "RssAnon") for name in cluster.ingesters()) / 1024,
        "disks of ingesters, MB": sum(int(line.split()[0]) for line in sizes.splitlines()) / 1024,
        "threads": sum(cluster.status(name, "Threads") for name in cluster.processes),
        "open files": sum(len(list(Path(f"/proc/{process.pid}/fd").iterdir())) for process in cluster.processes.values()),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--promload", default="target/dist/promload")
    parser.add_argument("--port", type=int, default=27300)
    parser.add_argument("--series", type=int, default=20_000)
    parser.add_argument("--minutes", type=int, default=120)
    args = parser.parse_args()
    with local_cluster(args.norn, args.port, 3, cluster={"shards": 6}, storage={"block_duration": "4m"}) as cluster:
        cluster.boot()
        cluster.start("gateway-0")
        cluster.start("compactor-0")
        journal = cluster.home / "journal"
        began = int(time.time())
        flags = {"series": args.series, "rate": args.series // INTERVAL_SECONDS, "churn": 1, "batch": 500}
        load = cluster.load(args.promload, "querier-0", journal=journal, start=began, duration=f"{args.minutes}m", **flags)
        failed = 0
        try:
            for part in range(1, PARTS + 1):
                looks = []
                while time.time() < began + args.minutes * 60 * part / PARTS:
                    time.sleep(LOOK_SECONDS)
                    now = int(time.time())
                    try:
                        cluster.ask("query_range", query=QUERY, start=now - 900, end=now, step=INTERVAL_SECONDS)
                    except OSError as error:
                        failed += 1
                        print(error)
                    looks.append(look(cluster))
                means = {name: round(statistics.mean(one[name] for one in looks)) for name in looks[0]}
                print(f"until minute {args.minutes * part // PARTS}:", means, flush=True)
        except BaseException:
            load.kill()
            raise
        print(f"{failed} queries failed; sent:", report_of(load), flush=True)
        print("read back:", cluster.verify(args.promload, journal, "--every=10"))


if __name__ == "__main__":
    main()
