"""The directory that `load` fills: a description of the data set, and a subdirectory for each system."""

import argparse
import dataclasses
import json
import subprocess
import sys
import time
from pathlib import Path

from harness import systems
from harness.cluster import LocalCluster
from harness.processes import Lab
from harness.systems import System

from .data_sets import DATA_SETS
from .files import Files
from .samples import Data

PEERS = ["prometheus", "victoria", "victoria-cluster"]
LAYOUTS = ["standalone", "cluster"]
# The suffix of the systems that run a second build of Norn.
BEFORE = "-before"
RETENTION = "90d"
# A new cluster moves its leaders to their preferred nodes after this time.
LEADERS_SECONDS = 10


@dataclasses.dataclass
class Store:
    directory: Path
    data_set: str
    scale: float
    # The time of the last query, in seconds.
    end: int
    files: list[str]
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    # A copy of a cluster first looks for its members at these ports. It must not find another copy there.
    ports: list[int] = dataclasses.field(default_factory=list)

    @staticmethod
    def open(directory: Path) -> Store:
        return Store(directory.resolve(), **json.loads((directory / "data.json").read_text()))

    def save(self) -> None:
        fields = {name: value for name, value in vars(self).items() if name != "directory"}
        (self.directory / "data.json").write_text(json.dumps(fields, indent=1))

    def data(self) -> Data:
        data = Data(self.end * 1000, self.scale)
        DATA_SETS[self.data_set].build(data, Files(self.files))
        return data

    def is_loaded(self, name: str) -> bool:
        return (self.directory / name / "loaded").exists()

    def start_copies(self, lab: Lab, args: argparse.Namespace) -> list[System]:
        """Starts systems on copies of their data, so that every run begins with the same bytes and without caches."""
        lab.reserved.update(self.ports)
        started = []
        for name in args.systems:
            source = name if self.is_loaded(name) else name.removesuffix(BEFORE)
            if not self.is_loaded(source):
                sys.exit(f"{name} is not loaded in {self.directory}: run load, or choose --systems")
            subprocess.run(["cp", "-aH", "--sparse=always", self.directory / source, lab.home / name], check=True)
            started.append(start(lab, name, args))
        time.sleep(LEADERS_SECONDS)
        for system in started:
            system.settle()
            print(f"{system.name}: {system.url}, processes {','.join(map(str, system.pids()))}", file=sys.stderr)
        return started


def is_norn(name: str) -> bool:
    return name not in PEERS


def prometheus_config(name: str) -> dict[str, object]:
    labels = {"external_labels": {"cluster": "prod"}} if is_norn(name) else {}
    return {"global": {"evaluation_interval": "30s", **labels}, "scrape_configs": []}


def start(lab: Lab, name: str, args: argparse.Namespace) -> System:
    config = prometheus_config(name)
    retention = f"--storage.tsdb.retention.time={RETENTION}"
    norn = args.before if name.endswith(BEFORE) else args.norn
    match name.removesuffix(BEFORE):
        case "prometheus":
            return systems.prometheus(lab, args.peers, retention, "--enable-feature=native-histograms", config=config)
        case "victoria":
            return systems.victoria(lab, args.peers)
        case "victoria-cluster":
            return systems.victoria_cluster(lab, args.peers)
        case "standalone":
            return systems.standalone(lab, norn, retention, f"--grpc.listen-address={lab.address()}", name=name, config=config)
    flag = f"--config.prometheus-file={lab.home / name}/prometheus.yml"
    cluster = LocalCluster(lab, norn, flag, name=name, storage={"retention_time": RETENTION})
    cluster.file("prometheus.yml", config)
    cluster.boot("gateway-0", "compactor-0", "ruler-0")
    return cluster
