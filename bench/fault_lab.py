"""A cluster of real processes on 127.0.0.1 whose disks, clocks and links fail on request. It needs Linux and cc, but not root."""

import asyncio
import enum
import mmap
import signal
import struct
import subprocess
import threading
import time
from collections.abc import Iterable
from pathlib import Path

from harness.cluster import LISTENERS, ZONES, LocalCluster
from harness.processes import Lab

PORTS_EACH = len(LISTENERS)
QUERIERS = ["querier-0", "querier-1", "querier-2"]
# How many pieces of data may be on their way in each direction of a connection.
PIECES_MAX = 64


class Switch(enum.IntEnum):
    """The faults of one process, as in fault_shim.c."""

    SYNC_MS = 0
    WALL_AHEAD_MS = 1
    MONOTONIC_BEHIND_MS = 2
    BUCKET_MS = 3


class FaultyCluster(LocalCluster):
    """Ingesters, three queriers and a gateway. Their connections to one another pass a relay; those of clients do not."""

    def __init__(self, lab: Lab, norn: str, ingesters: int, split_series: int) -> None:
        super().__init__(
            lab, norn, ingesters=ingesters, cluster={"split_series": split_series}, storage={"block_duration": "20s"}
        )
        self.names = [*self.first_ingesters, *QUERIERS, "gateway-0"]
        # The shim tells the cluster's ports from others by their range.
        self.port = lab.ports(PORTS_EACH * len(self.names) + 1)
        self.first_ports = {name: self.port + PORTS_EACH * number for number, name in enumerate(self.names)}
        self.relay_port = self.port + PORTS_EACH * len(self.names)
        self.switches: dict[str, mmap.mmap] = {}
        # Both by the process that opens a connection and the one that accepts it.
        self.cuts: set[tuple[str, str]] = set()
        self.delays: dict[tuple[str, str], float] = {}
        self.relayed: set[asyncio.Task[object] | None] = set()
        self.is_over = threading.Event()
        self.relay = threading.Thread(target=lambda: asyncio.run(self.run_relay()))

    def boot(self, *others: str) -> None:
        source = Path(__file__).with_name("fault_shim.c")
        subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", self.home / "shim.so", source, "-ldl"], check=True)
        self.relay.start()
        self.lab.callback(self.close)
        super().boot(*QUERIERS[1:], "gateway-0", *others)
        self.wait("spread leaders", lambda: len(leaders := self.shard_leaders()) >= ZONES and "ingester-0" in leaders)

    def close(self) -> None:
        self.stop()
        self.is_over.set()
        self.relay.join()

    def environment(self, name: str) -> dict[str, str]:
        switches = self.home / f"{name}.switches"
        switches.write_bytes(bytes(8 * len(Switch)))
        with switches.open("r+b") as file:
            self.switches[name] = mmap.mmap(file.fileno(), 0)
        return {
            "LD_PRELOAD": str(self.home / "shim.so"),
            "LAB_SWITCHES": str(switches),
            "LAB_NUMBER": str(self.names.index(name)),
            "LAB_FIRST_PORT": str(self.port),
            "LAB_RELAY_PORT": str(self.relay_port),
        }

    def shard_leaders(self) -> set[str]:
        replicas = [replica for shard in self.shards() for replica in shard["replicas"]]
        return {replica["name"] for replica in replicas if replica.get("state") == "leader"}

    def control_leader(self) -> str:
        replicas = self.ask("status/cluster")["control"]
        return str(next(replica["name"] for replica in replicas if replica.get("state") == "leader"))

    def freeze(self, name: str, seconds: float, is_suspend: bool = False) -> None:
        """Stops a process for a while. In a suspend its monotonic clock stands still."""
        self.running[name].send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        if is_suspend:
            self.switch(name, Switch.MONOTONIC_BEHIND_MS, int(seconds * 1000) - 20)
        self.running[name].send_signal(signal.SIGCONT)

    def switch(self, name: str, switch: Switch, value: int) -> None:
        struct.pack_into("<q", self.switches[name], 8 * switch, value)

    def cut(self, name: str, others: Iterable[str], is_one_way: bool = False) -> None:
        """Holds all bytes of the connections between a process and others; one way, only of those that it opens."""
        for other in set(others) - {name}:
            self.cuts |= {(name, other)} if is_one_way else {(name, other), (other, name)}

    def delay(self, name: str, round_trip_ms: int) -> None:
        for other in set(self.names) - {name}:
            self.delays[name, other] = self.delays[other, name] = round_trip_ms / 2000

    def repair(self) -> None:
        self.cuts = set()
        self.delays = {}
        for name in self.running:
            self.switch(name, Switch.SYNC_MS, 0)
            self.switch(name, Switch.WALL_AHEAD_MS, 0)
            self.switch(name, Switch.BUCKET_MS, 0)

    async def run_relay(self) -> None:
        server = await asyncio.start_server(self.relay_connection, "127.0.0.1", self.relay_port, backlog=1024)
        await asyncio.to_thread(self.is_over.wait)
        server.close()
        self.repair()
        await asyncio.gather(*filter(None, self.relayed), return_exceptions=True)

    async def relay_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        self.relayed.add(task)
        caller, offset = (int(part) - 1 for part in writer.get_extra_info("peername")[0].split(".")[2:])
        link = (self.names[caller], self.names[offset // PORTS_EACH])
        await self.until_open(link)
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port + offset)
            await asyncio.gather(self.carry(link, reader, far_writer), self.carry(link, far_reader, writer))
        except OSError:
            writer.transport.abort()
        self.relayed.discard(task)

    async def until_open(self, link: tuple[str, str]) -> None:
        while link in self.cuts:
            await asyncio.sleep(0.05)

    async def carry(self, link: tuple[str, str], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Passes one direction of a connection on, each piece as late as the link is slow."""
        pieces: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(PIECES_MAX)
        reading = asyncio.create_task(self.read_pieces(link, reader, pieces))
        try:
            while True:
                due, piece = await pieces.get()
                await asyncio.sleep(max(0, due - time.monotonic()))
                await self.until_open(link)
                if not piece:
                    return
                writer.write(piece)
                await writer.drain()
        except OSError:
            return
        finally:
            reading.cancel()
            writer.close()

    async def read_pieces(
        self, link: tuple[str, str], reader: asyncio.StreamReader, pieces: asyncio.Queue[tuple[float, bytes]]
    ) -> None:
        try:
            while piece := await reader.read(1 << 16):
                await pieces.put((time.monotonic() + self.delays.get(link, 0), piece))
        except OSError:
            pass
        await pieces.put((0, b""))
