"""Replaces every certificate and key of a cluster under load, withdraws the old ones, and fills its bucket, which retention must free.

usage: PYTHONPATH=bench:tests python3 -m rotation NORN

No process restarts or is told to reload. No sample may be lost, and no scrape, rule or request may be refused.
Needs openssl, curl, unshare and NORN_TEST_MINIO. After a failure the logs stay in the directory that is printed.
"""

import contextlib
import http.client
import json
import os
import secrets
import shutil
import signal
import ssl
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import client
from harness.processes import Lab
from harness.servers import choose_host

from . import pki, table
from .cluster import HUBS, INGESTERS, MEMBERS, NEWCOMER, Cluster
from .peers import MINIO_PORT, Peers

# A condition that does not hold by then never will.
HANG_SECONDS = 180
SERIES = 30
# Old series with long random labels take room at little cost. They are several times larger than the retention allows.
HISTORY_SERIES = 8000
HISTORY_LABEL_BYTES = 750


def until_none(cluster: Cluster, what: str, find_missing: Callable[[], object]) -> None:
    deadline = time.monotonic() + HANG_SECONDS
    while True:
        ended = [name for name, process in cluster.running.items() if process.poll() is not None]
        assert not ended, f"{ended} ended"
        try:
            missing = find_missing()
        except OSError as error:
            missing = error
        if not missing:
            print(time.strftime("%X"), what, flush=True)
            return
        assert time.monotonic() < deadline, f"waited in vain until {what}: {missing}"
        time.sleep(0.5)


def await_ready(cluster: Cluster, names: list[str]) -> None:
    until_none(
        cluster, "all are ready", lambda: [name for name in names if client.send(f"{cluster.url(name)}/-/ready")[0] != 200]
    )


def await_rows(cluster: Cluster, generation: str) -> None:
    seen = cluster.peers.seen
    seen.clear()
    until_none(
        cluster,
        f"all rows show {generation} secrets",
        lambda: {row: seen.get(row) for row in cluster.rows if seen.get(row) != {generation}},
    )


def await_hubs(cluster: Cluster, generation: str) -> None:
    until_none(cluster, "the hubs answer", lambda: [hub for hub in HUBS if not answers(cluster, hub, generation, generation)])


def answers(cluster: Cluster, hub: str, certificate: str, token: str) -> bool:
    context = pki.make_context(ssl.Purpose.SERVER_AUTH, certificate, [cluster.peers.own])
    with contextlib.closing(http.client.HTTPSConnection(cluster.address(hub), context=context)) as connection:
        try:
            connection.request("GET", "/api/v1/query?query=up", headers={"Authorization": f"Bearer {pki.make_token(token)}"})
            response = connection.getresponse()
        except OSError:
            return False
        return response.status == 200 and bool(json.load(response)["data"]["result"])


def replace(cluster: Cluster, own: str, trusted: list[str]) -> None:
    """Mounts other secrets, and waits until the servers have them. Clients look at each request."""
    lines = [(name, what) for name in MEMBERS for what in ("cluster key", "cluster certificate")]
    lines += [(hub, what) for hub in HUBS for what in ("web configuration", "access file", "certificates of another cluster")]
    lines.append(("querier", "certificate for other clusters"))

    def count(name: str, what: str) -> int:
        return Path(f"{name}.log").read_text().count(f"{what} reloaded")

    before = {line: count(*line) for line in lines}
    cluster.mount(own, trusted)
    until_none(
        cluster, f"servers show {own} and trust {trusted}", lambda: [line for line in lines if count(*line) == before[line]]
    )


def rotate(cluster: Cluster) -> None:
    cluster.peers.accepted = pki.GENERATIONS
    replace(cluster, "old", pki.GENERATIONS)
    replace(cluster, "new", pki.GENERATIONS)
    cluster.peers.own = "new"
    await_rows(cluster, "new")
    replace(cluster, "new", ["new"])
    cluster.peers.accepted = ["new"]
    await_rows(cluster, "new")
    await_hubs(cluster, "new")
    for hub in HUBS:
        assert not answers(cluster, hub, "old", "new"), f"{hub} accepts a withdrawn certificate"
        assert not answers(cluster, hub, "new", "old"), f"{hub} accepts a withdrawn token"
    # Members keep a connection that they cannot replace, so only a new member shows that handshakes work.
    cluster.start_member(NEWCOMER)
    await_ready(cluster, [NEWCOMER])


def send_samples(cluster: Cluster, metric: str, time_ns: int, label_values: list[str]) -> None:
    point = {"timeUnixNano": str(time_ns), "asDouble": 1}
    points = [{**point, "attributes": [{"key": "n", "value": {"stringValue": value}}]} for value in label_values]
    export = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": metric, "gauge": {"dataPoints": points}}]}]}]}
    client.get(f"{cluster.url('querier')}/v1/metrics", json.dumps(export).encode(), {"Content-Type": "application/json"})


def store_history(cluster: Cluster) -> None:
    def is_unpublished() -> bool:
        blocks = client.ask(cluster.url("querier"), "status/blocks")["blocks"]
        # A batch that was sent again may be in two blocks.
        return sum(int(block["series"]) for block in blocks if block["minTime"] <= time_ns // 10**6) < HISTORY_SERIES

    time_ns = time.time_ns() - 1800 * 10**9
    for _ in range(HISTORY_SERIES // 500):
        send_samples(cluster, "history", time_ns, [secrets.token_urlsafe(HISTORY_LABEL_BYTES) for _ in range(500)])
    until_none(cluster, "the history is in blocks", is_unpublished)


def fill_and_free(cluster: Cluster) -> None:
    def find_unpublished() -> bool:
        blocks = client.ask(cluster.url("querier"), "status/blocks")["blocks"]
        return len({block["shard"] for block in blocks if block["maxTime"] >= filled_ms}) < 3

    def find_room() -> bool:
        # Deletions may free a little.
        with contextlib.suppress(OSError), ballast.open("ab") as file:
            file.write(bytes(shutil.disk_usage(cluster.volume()).free))
        return not any(client.metric(cluster.url(name), "norn_ingester_block_cut_failures_total") for name in INGESTERS)

    def pause_compactor() -> list[object]:
        cluster.running["compactor"].send_signal(signal.SIGSTOP)
        blocks = client.ask(cluster.url("querier"), "status/blocks")["blocks"]
        # The inputs of a recent merge would make room in the ordinary way.
        if undeleted := [block for block in blocks if block.get("tombstoned")]:
            cluster.running["compactor"].send_signal(signal.SIGCONT)
        return undeleted

    # Otherwise retention would remove the history before the bucket is full.
    until_none(cluster, "the compactor is paused with nothing to delete", pause_compactor)
    store_history(cluster)
    ballast = cluster.volume() / "ballast"
    filled_ms = time.time() * 1000
    until_none(cluster, "the full bucket refuses a block", find_room)
    cluster.running["compactor"].send_signal(signal.SIGCONT)
    until_none(cluster, "all shards publish again", find_unpublished)
    assert "the bucket is full; deleting" in Path("compactor.log").read_text(), "something else has made room"


def push(cluster: Cluster, stop: threading.Event) -> int:
    """Returns how many samples were sent. Each request must succeed."""
    sent = 0
    while not stop.wait(0.25):
        send_samples(cluster, "pushed", time.time_ns(), [str(n) for n in range(SERIES)])
        sent += SERIES
    return sent


def start(cluster: Cluster) -> None:
    cluster.start_bucket()
    until_none(cluster, "MinIO runs", lambda: client.get(f"http://{cluster.host}:{MINIO_PORT}/minio/health/cluster"))
    for generation in pki.GENERATIONS:
        pki.create(generation, cluster.host)
        cluster.issue_bucket_keys(generation)
    cluster.configure_clients()
    cluster.configure_receivers()
    cluster.configure_standalone()
    cluster.mount("old", ["old"])
    for name in MEMBERS:
        cluster.start_member(name)
    await_ready(cluster, MEMBERS)
    cluster.start_hubs()
    cluster.start_standalone()
    await_rows(cluster, "old")
    await_hubs(cluster, "old")


def run(cluster: Cluster) -> None:
    def count_failed_rules() -> float:
        return client.metric(cluster.url("ruler"), "prometheus_rule_evaluation_failures_total")

    def query(expression: str) -> float:
        return float(client.ask(cluster.url(NEWCOMER), "query", query=expression)["result"][0]["value"][1])

    start(cluster)
    failed_at_start = count_failed_rules()
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        load = pool.submit(push, cluster, stop)
        try:
            rotate(cluster)
            fill_and_free(cluster)
        finally:
            stop.set()
    assert not cluster.peers.refused, f"withdrawn secrets were sent: {cluster.peers.refused}"
    assert not [name for name in MEMBERS if "cannot renew" in Path(f"{name}.log").read_text()], "a connection was not renewed"
    assert query("sum(count_over_time(pushed[1h]))") == load.result(), "samples are lost"
    assert query("min(min_over_time(up[1h]))") == 1, "a scrape failed"
    assert query("total") > 0 and count_failed_rules() == failed_at_start, "a rule failed"
    print(f"{len(cluster.rows)} rows were rotated, and all {load.result()} samples are stored")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    unlisted = table.find_unlisted()
    assert not unlisted, f"table.py lacks {unlisted}"
    norn = Path(sys.argv[1]).resolve()
    directory = tempfile.mkdtemp(prefix="norn-rotation-")
    print(directory, flush=True)
    os.chdir(directory)
    with Lab(home=Path(directory)) as lab:
        run(Cluster(lab, norn, Peers(choose_host())))
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
