"""The servers of a test, apart from the machine's settings, credentials and ports."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from pathlib import Path

from .processes import Lab, Processes

# A condition that does not hold by then never will.
HUNG_SECONDS = 300
MINIO_USER = "norn"
MINIO_PASSWORD = "norn-secret"
ISOLATED_VARIABLE = "NORN_TEST_ISOLATED_PID"


class Servers(Processes):
    """Processes that run in the lab's directory, and inherit no variable but PATH."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab, ".")
        self.name = str(self.home)
        self.working_directory = self.home
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(self.home), "AWS_EC2_METADATA_DISABLED": "true"}
        self.wait_seconds_max = HUNG_SECONDS

    def start_minio(self, folder: str, address: str, wrapper: Sequence[str] = ()) -> subprocess.Popen[bytes]:
        variables = {"MINIO_ROOT_USER": MINIO_USER, "MINIO_ROOT_PASSWORD": MINIO_PASSWORD}
        variables |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        return self.spawn("minio", [*wrapper, os.environ["NORN_TEST_MINIO"], "server", folder, f"--address={address}"], variables)

    def terminate(self, *names: str) -> None:
        """Stops processes in turn and gracefully, which lets `norn cluster` stop its own. A background job may ignore SIGINT."""
        for name in names or list(self.running):
            self.stop(name, how=signal.SIGTERM)

    def read_logs(self) -> str:
        """Returns the logs of all processes so far, in the order of their starts."""
        return "".join(map(self.log, self.commands))


def choose_host() -> str:
    """Returns a loopback address that belongs to this process, so that its ports meet no others."""
    return f"127.{64 + (os.getpid() >> 16)}.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"


def isolate() -> None:
    """Runs this script again with a network and mounts of its own, and returns there. It needs unshare and ip."""
    if os.environ.get(ISOLATED_VARIABLE) != str(os.getpid()):
        os.environ[ISOLATED_VARIABLE] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", "--mount", sys.executable, *sys.orig_argv[1:]])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextmanager
def open_terminal(norn: str) -> Iterator[Servers]:
    """Gives this script what a reader of the manual has: an empty directory, `norn` in PATH, and the default ports."""
    isolate()
    binary = Path(norn).resolve(strict=True)
    with Lab() as lab, chdir(lab.home):
        Path("norn").symlink_to(binary)
        os.environ["PATH"] = f"{lab.home}:{os.environ['PATH']}"
        servers = Servers(lab)
        try:
            yield servers
        except BaseException:
            for name, command in servers.commands.items():
                print(f"--- {' '.join(command)}", *servers.log(name).splitlines()[-20:], sep="\n")
            # The processes of `norn cluster` log into files of their own, which are removed with the lab.
            for log in sorted(Path().glob("data/cluster/*/norn.log")):
                print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-20:], sep="\n")
            raise
        finally:
            servers.terminate()
