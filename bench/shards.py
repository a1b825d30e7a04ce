#!/usr/bin/env python3
"""What more shards cost: the same 48,000 series on clusters of several sizes, as processor time of all processes less their idle time.

24 senders write requests of 2,000 samples through the querier. The last size is compared with the first.
"""

import time
from functools import partial

from harness.cluster import LocalCluster
from harness.command import parser_of, print_columns
from harness.processes import Lab
from harness.promload import Promload, replay_start

SERIES = 48_000
BATCH = 2_000
STEPS = 40
REPEATS = 400
# Leaders move to their preferred nodes after ten seconds.
SETTLE_SECONDS = 12
IDLE_SECONDS = 6
GAUGE_SECONDS = 2.5


def measure(cluster: LocalCluster, promload: Promload) -> dict[str, float]:
    def write(first: int, steps: int) -> None:
        times = {"start": start + 15 * first, "duration": f"{15 * steps}s"}
        promload.run("ingest", url=cluster.write_urls, series=SERIES, batch=BATCH, concurrency=24, **times)

    def entries() -> float:
        time.sleep(GAUGE_SECONDS)
        return sum(cluster.metric(name, "norn_ingester_shard_applied_index") for name in cluster.ingesters()) / 3

    def ask(path: str, parameters: dict[str, object]) -> None:
        for _ in range(REPEATS):
            cluster.ask(path, **parameters)

    cluster.boot()
    time.sleep(SETTLE_SECONDS)
    idle = cluster.idle_cores(IDLE_SECONDS)
    found = {"idle, millicores": idle * 1e3}
    start = replay_start(15 * (STEPS + 6))
    write(0, 6)
    before = entries()
    found["a written sample, µs"] = cluster.cost(lambda: write(6, STEPS), idle) / (SERIES * STEPS) * 1e6
    found["log entries of a request"] = (entries() - before) / (SERIES * STEPS / BATCH)
    end = start + 15 * (STEPS + 6)
    one = f'up{{pod="{cluster.ask("label/pod/values", start=start, end=end)[0]}"}}'
    queries: list[tuple[str, str, dict[str, object]]] = [
        ("one series", "query", {"query": one, "time": end}),
        ("its graph", "query_range", {"query": one, "start": start, "end": end, "step": 15, "nocache": 1}),
        ("label values", "label/job/values", {"start": start, "end": end}),
        ("a rule's sum of rates", "query", {"query": "sum by (job) (rate(process_cpu_seconds_total[5m]))", "time": end}),
    ]
    for name, path, parameters in queries:
        found[f"{name}, ms"] = cluster.cost(partial(ask, path, parameters), idle) / REPEATS * 1e3
    return found


def main() -> None:
    parser = parser_of(__doc__, "norn", "promload")
    parser.add_argument("sizes", nargs="*", default=["3x3", "3x48"], help="INGESTERSxSHARDS")
    args = parser.parse_args()
    columns = []
    for size in args.sizes:
        ingesters, shards = map(int, size.split("x"))
        with Lab(args.port) as lab:
            cluster = LocalCluster(lab, args.norn, ingesters=ingesters, cluster={"shards": shards})
            columns.append(measure(cluster, Promload(lab, args.promload)))
    ratios = {name: columns[-1][name] / first for name, first in columns[0].items()}
    print_columns("ingesters x shards", [*args.sizes, "ratio"], [*columns, ratios])


if __name__ == "__main__":
    main()
