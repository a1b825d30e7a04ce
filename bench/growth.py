#!/usr/bin/env python3
"""Millions of series on three ingesters with three shards, which become six ingesters under load.

Series are written in real time through the querier. Windows are three intervals long. After the second interval three ingesters join;
the load lasts until every shard has published a window. Then every hundredth pod is read back, and all samples are counted.
Each million series needs about 3 GB of memory.
"""

import argparse
import time

from local_cluster import LocalCluster, local_cluster, report_of

WINDOW_STEPS = 3
VERIFY_EVERY = 100


def describe(cluster: LocalCluster, began: float) -> None:
    names = cluster.ingesters()
    series = [round(cluster.metric(name, "prometheus_tsdb_head_series") / 1e3) for name in names]
    memory = [cluster.status(name, "RssAnon") >> 10 for name in names]
    shards = cluster.ask("status/cluster")["shards"]
    published = sum(shard.get("publishedUntil") is not None for shard in shards)
    print(
        f"{time.time() - began:4.0f} s: {len(shards)} shards, {published} with blocks; thousand series {series}; MB {memory}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--norn", default="target/dist/norn")
    parser.add_argument("--promload", default="target/dist/promload")
    parser.add_argument("--port", type=int, default=27200)
    parser.add_argument("--series", type=int, default=5_000_000)
    parser.add_argument("--interval", type=int, default=60, help="seconds between the samples of a series")
    parser.add_argument("--steps", type=int, default=9, help="samples of each series")
    args = parser.parse_args()
    window = WINDOW_STEPS * args.interval
    storage = {"block_duration": f"{window}s"}
    with local_cluster(args.norn, args.port, 3, cluster={"shards": 3}, storage=storage) as cluster:
        cluster.boot(f"--query.max-series={args.series}")
        cluster.start("gateway-0")
        journal = cluster.home / "journal"
        began = int(time.time())
        times = {"start": began, "interval": f"{args.interval}s", "duration": f"{args.steps * args.interval}s", "sync_steps": 1}
        flags = {"series": args.series, "rate": args.series // args.interval, "concurrency": 16, "give_up": "300s"}
        load = cluster.load(args.promload, "querier-0", journal=journal, **times, **flags)
        try:
            while load.poll() is None:
                time.sleep(args.interval / 3)
                describe(cluster, began)
                if time.time() > began + 2 * args.interval and len(cluster.ingesters()) == 3:
                    for number in range(3, 6):
                        cluster.start(f"ingester-{number}")
                        cluster.wait("new ingester", lambda: cluster.get(cluster.ingesters()[-1], "/metrics"))
        except BaseException:
            load.kill()
            raise
        print("sent:", report_of(load))
        cluster.wait("settled shards", cluster.is_settled)
        describe(cluster, began)
        names = cluster.ingesters()
        copies = [cluster.metric(name, "prometheus_tsdb_head_series") for name in names]
        print(f"the fullest ingester has {max(copies) / min(copies):.2f} times the series of the emptiest")
        print(f"{sum(cluster.status(name, 'RssAnon') for name in names) * 1024 / args.series / 3:.0f} bytes a series and copy")
        print("processor seconds:", {name: round(cluster.cpu(name)) for name in cluster.processes})
        print("read back:", cluster.verify(args.promload, journal, f"--every={VERIFY_EVERY}"), flush=True)
        end, span = began + (args.steps + 1) * args.interval, f"{(args.steps + 2) * args.interval}s"
        metrics = cluster.ask("label/__name__/values", start=began, end=end)
        counts = (cluster.ask("query", query=f"sum(count_over_time({metric}[{span}]))", time=end) for metric in metrics)
        stored = sum(int(count["result"][0]["value"][1]) for count in counts)
        print(f"{stored:,} samples are stored, of {args.series * args.steps:,}")
        if stored != args.series * args.steps:
            raise SystemExit(1)


if __name__ == "__main__":
    main()
