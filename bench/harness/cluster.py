"""Norn clusters on 127.0.0.1, with a directory as their bucket."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from . import client
from .processes import Lab
from .systems import System

LISTENERS = ("grpc", "http", "otlp")
ZONES = 3


class LocalCluster(System):
    """A cluster of any size. Its processes are named by their role and number, such as ingester-0."""

    def __init__(self, lab: Lab, norn: str, *flags: str, name: str = "cluster", ingesters: int = 3, **sections: Any) -> None:
        """Starts nothing yet. All processes get the flags, and `sections` adds to the sections under `norn:`."""
        super().__init__(lab, name)
        self.norn = norn
        self.flags = flags
        self.sections = sections
        self.first_ingesters = [f"ingester-{number}" for number in range(ingesters)]
        self.first_ports: dict[str, int] = {}

    def address(self, name: str, listener: str) -> str:
        if name not in self.first_ports:
            self.first_ports[name] = self.lab.ports(len(LISTENERS))
        return f"127.0.0.1:{self.first_ports[name] + LISTENERS.index(listener)}"

    def config(self, name: str) -> Path:
        listen = {f"{listener}_listen_address": self.address(name, listener) for listener in LISTENERS}
        sections: dict[str, Any] = {
            "cluster": {"ingesters": [{"name": first, "address": self.address(first, "grpc")} for first in self.first_ingesters]},
            "node": {"name": name, "zone": f"zone-{int(name.split('-')[1]) % ZONES}", **listen},
            "storage": {"path": str(self.home / name)},
            "objstore": {"type": "FILESYSTEM", "config": {"directory": str(self.home / "objects")}},
        }
        for section, keys in self.sections.items():
            sections[section] = sections[section] | keys if section in sections else keys
        return self.file(f"{name}.yml", {"norn": sections})

    def environment(self, name: str) -> Mapping[str, str]:
        """Returns further environment variables of a process."""
        return {}

    def start(self, name: str, *flags: str) -> None:
        command = [self.norn, name.split("-")[0], f"--config.file={self.config(name)}", *self.flags, *flags]
        self.spawn(name, command, self.environment(name))
        self.urls[name] = f"http://{self.address(name, 'http')}"

    def boot(self, *others: str) -> None:
        """Starts the first ingesters, a querier and other processes, and waits until the shards are settled."""
        for name in [*self.first_ingesters, "querier-0", *others]:
            self.start(name)
        self.url = self.urls["querier-0"]
        self.write_urls = [f"{self.url}/api/v1/write"]
        self.wait_ready()
        self.wait("settled shards", self.is_settled)

    def ingesters(self) -> list[str]:
        return [name for name in self.running if name.startswith("ingester")]

    def ingester_write_urls(self) -> list[str]:
        return [f"{self.urls[name]}/api/v1/write" for name in self.ingesters()]

    def shards(self) -> Any:
        return json.loads(client.get(f"{self.url}/api/v1/status/cluster", headers=self.headers))["data"]["shards"]

    def is_settled(self) -> bool:
        shards = self.shards()
        return bool(shards) and all(shard["settled"] for shard in shards)
