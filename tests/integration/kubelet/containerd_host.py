"""Run a private containerd for tests, with its own root, state, socket and CNI configuration. Needs root."""

import asyncio
import concurrent.futures
import contextlib
import glob
import json
import logging
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.kubelet.resources.cgroups import remove_tree
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.kubelet.runtime.interface import ContainerRuntimeError
from cluster.kubelet.volumes.mounts import mounts_below
from tests.fakes.oci_images import busybox_image, pause_image
from tests.waiting import TIMEOUT

log = logging.getLogger(__name__)

NEEDED = ("containerd", "runc", "ctr", "busybox", "catatonit")
SHELL_IMAGE = "hanse.local/busybox:1"
_PREFIX = "hanse-test-containerd-"
_OWN_MOUNT = "mkdir -p /run/netns && rmdir /run/netns && mkdir /run/netns && mount --bind /run/netns /run/netns"
"""
Makes /run/netns a mount point; fails if it already is one or is in use. Otherwise the first `ip netns add` would mount
over the namespaces of running Pods, which could then not be removed where mounts are private, as in a container.
"""


def missing_programs() -> list[str]:
    """Return the missing programs, plus "root" if the process is unprivileged."""
    lacking = [program for program in NEEDED if shutil.which(program) is None]
    if not Path("/usr/lib/cni/bridge").exists():
        lacking.append("/usr/lib/cni/bridge")
    return [*lacking, *(["root"] if os.geteuid() else [])]


@dataclass
class ContainerdHost:
    directory: Path
    process: "subprocess.Popen[bytes]"

    def kill(self) -> None:
        """Send SIGKILL to containerd. The shims and their containers keep running."""
        self.process.kill()
        self.process.wait()

    def start(self) -> None:
        self.process = _start(self.directory)

    @property
    def endpoint(self) -> str:
        return f"unix://{self.directory}/c.sock"

    @property
    def cgroup_root(self) -> str:
        """A name for a cgroup that is removed together with this containerd."""
        return f"/{self.directory.name}"

    @property
    def gateway(self) -> str:
        """The address of this machine on the Pod network."""
        return f"{_network()}.1"

    def create_bridge(self) -> None:
        """Give this machine the gateway address now. Otherwise the CNI plugin does that for the first Pod."""
        for command in (f"link add {_bridge()} type bridge", f"address add {self.gateway}/24 dev {_bridge()}"):
            subprocess.run(["ip", *command.split()], check=True)
        subprocess.run(["ip", "link", "set", _bridge(), "up"], check=True)

    def import_image(self, image: bytes) -> None:
        """Import an OCI archive."""
        archive = self.directory / "image.tar"
        archive.write_bytes(image)
        _import(self.directory, archive)


def _bridge() -> str:
    return f"ht{os.getpid() % 100000}"


def _network() -> str:
    """Return the first three bytes of the Pod network."""
    return f"10.{240 + os.getpid() % 10}.{os.getpid() % 250}"


@contextlib.contextmanager
def running_containerd(shared_mounts: bool = False) -> Iterator[ContainerdHost]:
    """With `shared_mounts`, mounts in the host's directory propagate to and from mount namespaces created later."""
    # On a real file system: overlay on overlay fails, and /tmp may be one.
    _remove_remains()
    subprocess.run(["sh", "-c", _OWN_MOUNT], check=False, capture_output=True)
    directory = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir="/var/tmp"))
    if shared_mounts:
        subprocess.run(["mount", "--bind", "--make-private", directory, directory], check=True)
        subprocess.run(["mount", "--make-shared", directory], check=True)
    _configure(directory)
    host = ContainerdHost(directory, _start(directory))
    try:
        host.import_image(pause_image())
        host.import_image(busybox_image(SHELL_IMAGE))
        yield host
    finally:
        with concurrent.futures.ThreadPoolExecutor(1) as thread:  # this thread may already run an event loop
            thread.submit(asyncio.run, _remove_pods(host.endpoint)).result()
        host.process.send_signal(signal.SIGTERM)
        host.process.wait(60)
        subprocess.run(["ip", "link", "delete", _bridge()], check=False, capture_output=True)
        _remove_files(directory)


async def _remove_pods(endpoint: str) -> None:
    """Shims outlive containerd, so Pods must be removed while it runs. A failure must not stop the other cleanup."""
    async with CriRuntime(endpoint) as runtime:
        try:
            for sandbox in await runtime.list_sandboxes():
                await runtime.stop_sandbox(sandbox.id)
                await runtime.remove_sandbox(sandbox.id)
        except ContainerRuntimeError:
            log.exception("cannot remove the Pods of %s", endpoint)


def _remove_files(directory: Path) -> None:
    for mount_point in mounts_below(directory):
        subprocess.run(["umount", mount_point], check=False, capture_output=True)
    _remove_cgroups(directory / "kubelet" / "pods")
    for group in glob.glob(f"/sys/fs/cgroup/*/{directory.name}") + glob.glob(f"/sys/fs/cgroup/{directory.name}"):
        remove_tree(Path(group))
    shutil.rmtree(directory, ignore_errors=True)


def _remove_remains() -> None:
    """Clean up after test runs that were killed."""
    for directory in Path("/var/tmp").glob(f"{_PREFIX}*"):
        process = directory.name.removeprefix(_PREFIX).partition("-")[0]
        if not Path("/proc", process).exists():
            _remove_files(directory)


def _start(directory: Path) -> "subprocess.Popen[bytes]":
    with (directory / "containerd.log").open("ab") as output:
        return subprocess.Popen(["containerd", "--config", directory / "config.toml"], stdout=output, stderr=output)


def _remove_cgroups(pods: Path) -> None:
    """Remove the cgroups of pods that a kubelet left behind."""
    for pod in pods.iterdir() if pods.exists() else ():
        # Other tests create and remove cgroups concurrently, which would make pathlib's glob fail.
        for group in sorted(glob.glob(f"/sys/fs/cgroup/**/kubepods/**/pod{pod.name}", recursive=True), reverse=True):
            with contextlib.suppress(OSError):
                Path(group).rmdir()


def _configure(directory: Path) -> None:
    subnet = f"{_network()}.0/24"
    (directory / "cni").mkdir()
    (directory / "cni" / "10-test.conflist").write_text(
        json.dumps(
            {
                "cniVersion": "0.4.0",
                "name": "hanse-test",
                "plugins": [
                    {
                        "type": "bridge",
                        "bridge": _bridge(),
                        "isGateway": True,
                        "ipam": {
                            "type": "host-local",
                            "dataDir": f"{directory}/ipam",
                            "ranges": [[{"subnet": subnet}]],
                        },
                    }
                ],
            }
        )
    )
    (directory / "config.toml").write_text(
        f"""version = 2
root = "{directory}/root"
state = "{directory}/state"
[grpc]
  address = "{directory}/c.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "hanse.local/pause:1"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "{directory}/cni"
"""
    )


def _import(directory: Path, archive: Path) -> None:
    command = ["ctr", "--address", f"{directory}/c.sock", "--namespace", "k8s.io", "images", "import", str(archive)]
    deadline = time.monotonic() + TIMEOUT
    while True:
        done = subprocess.run(command, capture_output=True, check=False)
        if done.returncode == 0:
            return
        if time.monotonic() > deadline:
            raise RuntimeError(f"cannot import {archive}: {done.stderr.decode()}")
        time.sleep(0.2)
