"""Gives a cluster many blocks of past years. They exist only in its catalogue, so no query may reach their time."""

import json
import random
import shutil
import subprocess
import time
from typing import Any

from harness.cluster import LocalCluster

SHARDS = 3
BLOCK_MS = 7_200_000
PARENTS = 14
DIGITS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"


def block_id(end_ms: int, chance: random.Random) -> str:
    number = end_ms << 80 | chance.getrandbits(80)
    return "".join(DIGITS[number >> shift & 31] for shift in range(125, -1, -5))


def generated(template: dict[str, Any], count: int) -> dict[str, Any]:
    chance = random.Random(1)
    until_ms = int(time.time() * 1000) // BLOCK_MS * BLOCK_MS - 12 * BLOCK_MS
    blocks = {}
    for number in range(count):
        end_ms = until_ms - number // SHARDS * BLOCK_MS
        name = block_id(end_ms, chance)
        meta = {
            **template["meta"],
            "id": name,
            "shard": number % SHARDS + 1,
            "range": {"start": end_ms - BLOCK_MS, "end": end_ms},
        }
        meta["parents"] = [block_id(end_ms, chance) for _ in range(PARENTS)]
        for kind in ("series_object", "chunks_object"):
            meta[kind] = {**meta[kind], "key": meta[kind]["key"].replace(template["meta"]["id"], name)}
        blocks[name] = {**template, "meta": meta}
    return blocks


def add_past_blocks(cluster: LocalCluster, count: int) -> int:
    """Waits for a manifest with a block, stops the cluster, and recovers it from a copy with more blocks. Returns that copy's size."""
    objects = cluster.home / "objects"

    def has_block() -> bool:
        return any(b"series_object" in newest.read_bytes() for newest in sorted(objects.glob("manifest/*.json"))[-1:])

    cluster.wait("manifest with a block", has_block)
    ingesters = cluster.ingesters()
    cluster.stop()
    for name in ingesters:
        shutil.rmtree(cluster.home / name)
    newest = max(objects.glob("manifest/*.json"))
    state = json.loads(newest.read_text())
    known = state["catalogue"]["blocks"]
    known.update(generated(next(iter(known.values())), count))
    size_bytes = newest.write_text(json.dumps(state, separators=(",", ":")))
    command = [cluster.norn, "recover", "bucket", f"--objstore.dir={objects}", "--accept-missing", "--yes"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return size_bytes
