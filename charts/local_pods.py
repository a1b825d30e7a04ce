"""Runs rendered pods as processes, without Kubernetes: each container with its own arguments, files and probes.

A pod gets a loopback address, and each container a folder with only what it mounts. Paths, ports and names of pods are replaced
accordingly. There is no API server and no Service.
"""

import re
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

from harness.processes import Lab, Processes
from rendering import Release, Tree

READY_SECONDS = 180
# The ports of _containers.tpl.
PORT = re.compile(r":(4317|909[056]|91[0-6][05])\b")
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# Kubernetes fills the Secret of an account.
TOKEN = {"token": "unused"}


def get(url: str) -> tuple[int, str]:
    try:
        with OPENER.open(url, timeout=20) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


class LocalPods:
    """The pods of a release. `given` has the files of the Secrets and ConfigMaps that it only names."""

    def __init__(self, norn: Path, lab: Lab, release: Release, given: dict[str, dict[str, str]]) -> None:
        self.norn = norn
        self.folder = lab.home
        self.release = release
        rendered = release.named("ConfigMap", "Secret").items()
        self.files = given | {name: one.get("data") or one.get("stringData", TOKEN) for name, one in rendered}
        self.ports: dict[tuple[str, str], int] = {}
        self.processes = Processes(lab, ".")
        # A container has only the variables that the chart gives it.
        self.processes.variables = {}
        self.pods: dict[str, Tree] = {}
        for name, workload in release.named("StatefulSet", "Deployment").items():
            for number in range(3 if name.endswith("-ingester") else 1):
                self.pods[f"{name}-{number}"] = workload["spec"]["template"]["spec"]
        self.addresses = {name: f"127.0.0.{number}" for number, name in enumerate(self.pods, 2)}
        # Shared pods are alike, so one of them shows all roles.
        self.containers = [
            (name, one) for name, pod in self.pods.items() for one in pod["containers"][: None if name.endswith("-0") else 1]
        ]

    def address(self, pod: str, port: int | str) -> str:
        key = (pod, str(port))
        while key not in self.ports:
            if (free := free_port()) not in self.ports.values():
                self.ports[key] = free
        return f"{self.addresses[pod]}:{self.ports[key]}"

    def url(self, pod: str, container: Tree, port_name: str) -> str:
        [port] = [one["containerPort"] for one in container["ports"] if one["name"] == port_name]
        return f"http://{self.address(pod, port)}"

    def local(self, text: str, pod: str, root: Path) -> str:
        """Returns an argument or a file as it must be on this machine."""
        text = text.replace("$(POD_NAME)", pod).replace("$(POD_IP)", self.addresses[pod]).replace("$(ZONE)", "")
        text = re.sub(r"(?:127\.0\.0\.1|(?<=[='\" ]))" + PORT.pattern, lambda found: self.address(pod, found[1]), text)
        text = re.sub(r"([\w-]+)\.norn-ingester" + PORT.pattern, lambda found: self.address(found[1], found[2]), text)
        text = re.sub(r"([\w-]+)\.norn-ingester", lambda found: self.addresses[found[1]], text)
        return re.sub(r"(?<![\w/])/(etc/norn|data)\b", rf"{root}/\1", text)

    def mount(self, pod: str, spec: Tree, container: Tree, root: Path) -> None:
        """Fills the folder of a container as the kubelet does, with links into `..data`."""
        volumes = {one["name"]: one for one in spec["volumes"]}
        for mount in container["volumeMounts"]:
            path = root / mount["mountPath"].lstrip("/")
            path.mkdir(parents=True)
            volume = volumes.get(mount["name"], {})
            if source := volume.get("configMap", {}).get("name") or volume.get("secret", {}).get("secretName"):
                (path / "..data").mkdir()
                for name, text in self.files[source].items():
                    (path / "..data" / name).write_text(self.local(text, pod, root))
                    (path / name).symlink_to(f"..data/{name}")

    def start(self) -> None:
        for pod, container in self.containers:
            root = self.folder / pod / container["name"]
            self.mount(pod, self.pods[pod], container, root)
            args = [self.local(arg, pod, root) for arg in container["args"] if not arg.startswith("--kubernetes.")]
            if container["name"] == "ingester":
                args.append(f"--otlp.listen-address={self.address(pod, 4317)}")
            env = {one["name"]: self.local(one["value"], pod, root) for one in container["env"] if "value" in one}
            self.processes.working_directory = root
            self.processes.spawn(f"{pod}/{container['name']}", [self.norn, *args], env)

    def stop(self) -> None:
        self.processes.stop()

    def fault(self, pod: str, container: Tree) -> str:
        """Returns which probe of a container fails; empty if none does."""
        for kind in sorted({"livenessProbe", "readinessProbe"} & container.keys()):
            probe = container[kind]["httpGet"]
            status, text = get(self.url(pod, container, probe["port"]) + probe["path"])
            if status != 200:
                return f"{kind}: {status} {text}"
        root = self.folder / pod / container["name"]
        return self.run([self.local(word, pod, root) for word in container["startupProbe"]["exec"]["command"][1:]])

    def run(self, args: list[str]) -> str:
        done = subprocess.run([self.norn, *args], env={}, capture_output=True, text=True, check=False)
        return f"{args}: {done.stdout}{done.stderr}" if done.returncode else ""

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + READY_SECONDS
        for pod, container in self.containers:
            while fault := self.fault(pod, container):
                ended = [name for name, process in self.processes.running.items() if process.poll() is not None]
                if ended or time.monotonic() > deadline:
                    name = ended[0] if ended else f"{pod}/{container['name']}"
                    raise AssertionError(f"{name}: {fault}\n{self.processes.log(name)[-2000:]}")
                time.sleep(0.2)

    def front(self) -> str:
        """Returns the URL to which the Service for everybody leads."""
        [port] = self.release.named("Service")["norn"]["spec"]["ports"]
        having = ((pod, one) for pod, one in self.containers if any(own["name"] == port["targetPort"] for own in one["ports"]))
        return self.url(*next(having), port["targetPort"])

    def run_job(self, name: str) -> str:
        """Runs the pod of a Job, and returns why it failed; empty if it passed."""
        spec = self.release.pod(name)
        [container] = spec["containers"]
        pod = next(iter(self.pods))
        root = self.folder / name
        self.mount(pod, spec, container, root)
        return self.run([self.local(arg, pod, root) for arg in container["args"]])

    def helm_test(self) -> str:
        """Runs the test pod, and returns why it failed; empty if it passed."""
        spec = self.release.pod("norn-test")
        [container] = spec["containers"]
        pod = next(iter(self.pods))
        root = Path(tempfile.mkdtemp(dir=self.folder))
        self.mount(pod, spec, container, root)
        [port] = self.release.named("Service")["norn"]["spec"]["ports"]
        service = f"http://norn.monitoring:{port['port']}"
        assert any(arg.startswith(f"--url={service}") for arg in container["args"]), container["args"]
        return self.run([self.local(arg.replace(service, self.front()), pod, root) for arg in container["args"]])
