#!/usr/bin/env python3
"""What many blocks cost: a cluster is recovered from a manifest with generated blocks of past years, beside one without them.

The blocks exist only in the manifest, and no query reaches their time. Windows are 20 seconds, so that new blocks are published.
"""

import time

from harness.cluster import LocalCluster
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.promload import Promload
from workload.past_blocks import SHARDS, add_past_blocks

SERIES = 3_000
QUERIES = 2_000


def published_until_ms(cluster: LocalCluster) -> int:
    return min(int(shard.get("publishedUntil") or 0) for shard in cluster.shards())


def publish(cluster: LocalCluster, promload: Promload) -> None:
    """Writes in real time until each shard has published a window."""
    # After the samples of an earlier call.
    began = int(time.time()) + 3
    load = promload.start(
        "ingest", url=cluster.write_urls, series=SERIES, start=began, interval="1s", duration="120s", rate=SERIES
    )
    cluster.wait("new blocks", lambda: published_until_ms(cluster) > began * 1000)
    load.kill()
    load.wait()


def measure(cluster: LocalCluster, promload: Promload, blocks: int) -> dict[str, float]:
    objects = cluster.home / "objects"
    cluster.boot()
    publish(cluster, promload)
    found = {"manifest as one object, MB": add_past_blocks(cluster, blocks) / 1e6}
    began = time.monotonic()
    cluster.boot()
    found["seconds from the start until shards are settled"] = time.monotonic() - began
    found["processor seconds of a new querier"] = cluster.cpu("querier-0")
    cluster.start("scraper-0")
    cluster.wait_ready("scraper-0")
    publish(cluster, promload)
    before = set(objects.glob("manifest/*")) | set(objects.glob("pages/*"))
    publish(cluster, promload)
    new = (set(objects.glob("manifest/*")) | set(objects.glob("pages/*"))) - before
    manifests = sum(path.parent.name == "manifest" for path in new)
    found["upload for a manifest, kB"] = sum(path.stat().st_size for path in new) / max(manifests, 1) / 1e3
    for name in ("ingester-0", "querier-0", "scraper-0"):
        found[f"memory of {name}, MB"] = cluster.megabytes("RssAnon", name)
    now = int(time.time()) + 6
    promload.run("ingest", url=cluster.write_urls, series=SERIES, start=now, interval="1s", duration="1s")
    spent = cluster.cpu("querier-0")
    for _ in range(QUERIES):
        cluster.ask("query", query="sum(count_over_time(up[2s]))", time=now + 1)
    found["an instant query in the querier, ms"] = (cluster.cpu("querier-0") - spent) / QUERIES * 1e3
    return found


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("--blocks", type=int, default=200_000)
    args = parser.parse_args()
    columns = []
    for blocks in (0, args.blocks):
        with Lab(args.port) as lab:
            cluster = LocalCluster(lab, args.norn, cluster={"shards": SHARDS}, storage={"block_duration": "20s"})
            columns.append(measure(cluster, Promload(lab, args.promload), blocks))
    print_columns("generated blocks", ["0", f"{args.blocks:,}"], columns)


if __name__ == "__main__":
    main()
