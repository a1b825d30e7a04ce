#!/usr/bin/env python3
"""Millions of series on three ingesters with three shards, which become six ingesters under load.

Series are written in real time through the querier. Windows are three intervals long. After the second interval three ingesters join;
the load lasts until every shard has published a window. Then every hundredth pod is read back, and all samples are counted.
Each million series needs about 3 GB of memory.
"""

import time

from harness.cluster import LocalCluster
from harness.command import parser_of
from harness.processes import Lab
from harness.promload import Promload, report_of

WINDOW_STEPS = 3
VERIFY_EVERY = 100


def describe(cluster: LocalCluster, began: float) -> None:
    names = cluster.ingesters()
    series = [round(cluster.metric(name, "prometheus_tsdb_head_series") / 1e3) for name in names]
    memory = [round(cluster.megabytes("RssAnon", name)) for name in names]
    shards = cluster.shards()
    published = sum(shard.get("publishedUntil") is not None for shard in shards)
    print(
        f"{time.time() - began:4.0f} s: {len(shards)} shards, {published} with blocks; thousand series {series}; MB {memory}",
        flush=True,
    )


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--series", type=int, default=5_000_000)
    parser.add_argument("--interval", type=int, default=60, help="seconds between the samples of a series")
    parser.add_argument("--steps", type=int, default=9, help="samples of each series")
    args = parser.parse_args()
    window = WINDOW_STEPS * args.interval
    storage = {"block_duration": f"{window}s"}
    with Lab(args.port) as lab:
        cluster = LocalCluster(lab, args.norn, f"--query.max-series={args.series}", cluster={"shards": 3}, storage=storage)
        cluster.boot("gateway-0")
        promload = Promload(lab, args.promload)
        journal = cluster.home / "journal"
        began = int(time.time())
        times = {"start": began, "interval": f"{args.interval}s", "duration": f"{args.steps * args.interval}s", "sync_steps": 1}
        flags = {"series": args.series, "rate": args.series // args.interval, "concurrency": 16, "give_up": "300s"}
        load = promload.start("ingest", url=cluster.write_urls, journal=journal, **times, **flags)
        while load.poll() is None:
            time.sleep(args.interval / 3)
            describe(cluster, began)
            if time.time() > began + 2 * args.interval and len(cluster.ingesters()) == 3:
                for number in range(3, 6):
                    cluster.start(f"ingester-{number}")
                cluster.wait_ready()
        print("sent:", report_of(load))
        cluster.wait("settled shards", cluster.is_settled)
        describe(cluster, began)
        names = cluster.ingesters()
        copies = [cluster.metric(name, "prometheus_tsdb_head_series") for name in names]
        print(f"the fullest ingester has {max(copies) / min(copies):.2f} times the series of the emptiest")
        print(f"{cluster.status('RssAnon', *names) * 1024 / args.series / 3:.0f} bytes a series and copy")
        print("processor seconds:", {name: round(cluster.cpu(name)) for name in cluster.running})
        print("read back:", promload.run("verify", url=cluster.url, journal=journal, every=VERIFY_EVERY), flush=True)
        end, span = began + (args.steps + 1) * args.interval, f"{(args.steps + 2) * args.interval}s"
        metrics = cluster.ask("label/__name__/values", start=began, end=end)
        stored = round(sum(cluster.number(f"sum(count_over_time({metric}[{span}]))", time=end) for metric in metrics))
        print(f"{stored:,} samples are stored, of {args.series * args.steps:,}")
        if stored != args.series * args.steps:
            raise SystemExit(1)


if __name__ == "__main__":
    main()
