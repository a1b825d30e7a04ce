#!/usr/bin/env python3
"""Steady load with series churn and short windows: do memory, disk, threads and open files level off?

Three ingesters, a querier, a gateway and a compactor. A dashboard's query runs every few seconds. Prints the mean of each part of
the run, of all processes together, and then reads a tenth of the pods back.
"""

import statistics
import time
from pathlib import Path

from harness.cluster import LocalCluster
from harness.command import parser_of
from harness.processes import Lab
from harness.promload import Promload, report_of

PARTS = 6
INTERVAL_SECONDS = 15
LOOK_SECONDS = 10
QUERY = "sum by (job) (rate(process_cpu_seconds_total[1m]))"


def look(cluster: LocalCluster) -> dict[str, float]:
    return {
        "memory, MB": cluster.megabytes("RssAnon"),
        "memory of ingesters, MB": cluster.megabytes("RssAnon", *cluster.ingesters()),
        "disks of ingesters, MB": cluster.disk_bytes(*cluster.ingesters()) / 2**20,
        "threads": cluster.status("Threads"),
        "open files": sum(len(list(Path(f"/proc/{pid}/fd").iterdir())) for pid in cluster.pids()),
    }


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--series", type=int, default=20_000)
    parser.add_argument("--minutes", type=int, default=120)
    args = parser.parse_args()
    with Lab(args.port) as lab:
        cluster = LocalCluster(lab, args.norn, cluster={"shards": 6}, storage={"block_duration": "4m"})
        cluster.boot("gateway-0", "compactor-0")
        promload = Promload(lab, args.promload)
        journal = cluster.home / "journal"
        began = int(time.time())
        flags = {"series": args.series, "rate": args.series // INTERVAL_SECONDS, "churn": 1, "batch": 500}
        load = promload.start(
            "ingest", url=cluster.write_urls, journal=journal, start=began, duration=f"{args.minutes}m", **flags
        )
        failed = 0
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
        print(f"{failed} queries failed; sent:", report_of(load), flush=True)
        print("read back:", promload.run("verify", url=cluster.url, journal=journal, every=10))


if __name__ == "__main__":
    main()
