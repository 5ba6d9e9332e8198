"""The test CSI driver on a cluster's hosts, and an attacher that attaches each volume to one node at a time."""

import contextlib
import importlib.metadata
import io
import json
import subprocess
import tarfile
import tempfile
import threading
import traceback
from collections.abc import Iterable, Iterator
from typing import Any

from provisioner.bundle.contents import PYTHON
from tests import csi_driver
from tests.machines.conftest import Operator, on_host, shell_on
from tests.packages import UV, call
from tests.waiting import eventually

FOLDER = "/var/tmp/csi-driver"
FINALIZER = "external-attacher/tests"
PROGRAM = f"""
import asyncio, collections, json, pathlib, subprocess, sys
sys.path[:0] = ["/opt/hanse/current/site-packages", "{FOLDER}"]
from tests.csi_driver import DirectoryDriver

node, kills = sys.argv[1], int(sys.argv[2])
met = collections.Counter()

async def kill(step):
    met[step] += 1
    if met[step] <= kills:
        subprocess.run(["systemctl", "kill", "--signal=KILL", "kubelet"], check=True)

async def serve():
    async with DirectoryDriver(pathlib.Path("/var/lib/kubelet"), node=node, hook=kill).running() as driver:
        while True:
            known = dict(met=met, staged=driver.staged, published=driver.published, refusals=driver.refusals)
            pathlib.Path("{FOLDER}/state.new").write_text(json.dumps(known))
            pathlib.Path("{FOLDER}/state.new").rename("{FOLDER}/state")
            await asyncio.sleep(0.2)

asyncio.run(serve())
"""
DRIVER = f"""
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {{name: {csi_driver.NAME}}}
spec: {{attachRequired: true, volumeLifecycleModes: [Persistent, Ephemeral]}}
"""


class Attacher(threading.Thread):
    """A minimal external-attacher for all VolumeAttachments of the cluster."""

    def __init__(self, cluster: Operator) -> None:
        super().__init__(daemon=True)
        self._cluster, self._over = cluster, threading.Event()
        self.nodes: dict[str, str] = {}
        """Where each PersistentVolume is attached."""
        self.faults: list[str] = []

    def run(self) -> None:
        while not self._over.wait(0.2):
            try:
                for attachment in self._cluster.get("volumeattachments")["items"]:
                    self._look(attachment)
            except Exception:  # reported by `end`
                self.faults.append(traceback.format_exc())

    def _look(self, attachment: Any) -> None:
        metadata, node = attachment["metadata"], attachment["spec"]["nodeName"]
        volume = attachment["spec"]["source"]["persistentVolumeName"]
        if "deletionTimestamp" in metadata:
            if self.nodes.get(volume) == node:
                del self.nodes[volume]
            self._patch(metadata["name"], {"metadata": {"finalizers": None}})
        elif not attachment.get("status", {}).get("attached"):
            if self.nodes.setdefault(volume, node) != node:
                self.faults.append(f"{volume} is wanted on {node} while it is attached to {self.nodes[volume]}")
                return
            self._patch(metadata["name"], {"metadata": {"finalizers": [FINALIZER]}})
            self._patch(metadata["name"], {"status": {"attached": True}}, "--subresource=status")

    def _patch(self, name: str, patch: Any, *how: str) -> None:
        self._cluster.kubectl("patch", "volumeattachment", name, "--type=merge", f"--patch={json.dumps(patch)}", *how)

    def end(self) -> None:
        self._over.set()
        self.join()
        assert not self.faults, "\n".join(self.faults)


def _files() -> bytes:
    """Return an archive of the driver and the grpc library, which hosts lack."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive, tempfile.TemporaryDirectory() as packages:
        # The hosts' Python is not the one that runs the tests.
        grpcio = f"grpcio=={importlib.metadata.version('grpcio')}"
        call(UV, "pip", "install", f"--python-version={PYTHON}", f"--target={packages}", "--only-binary=:all:", grpcio)
        archive.add(packages, ".")
        archive.add(csi_driver.__file__, "tests/csi_driver.py")
        entry = tarfile.TarInfo("driver.py")
        entry.size = len(PROGRAM)
        archive.addfile(entry, io.BytesIO(PROGRAM.encode()))
    return buffer.getvalue()


def state_of_driver(cluster: Operator, number: int) -> Any:
    """Return a host's driver state: `staged`, `published` and `refusals` as in DirectoryDriver, and the steps `met`."""
    return json.loads(on_host(cluster, number, f"cat {FOLDER}/state"))


def _wait_for_driver(cluster: Operator, number: int) -> None:
    """Wait until the driver serves, and fail with its log if it exits."""
    script = f"systemctl --quiet is-active csi-driver || {{ journalctl -u csi-driver >&2; exit 1; }}; ls {FOLDER}"
    eventually(lambda: "state" in on_host(cluster, number, script).split(), "the CSI driver serves", timeout=60)


@contextlib.contextmanager
def attached_volumes(cluster: Operator, numbers: Iterable[int], *, kills: int = 0) -> Iterator[Attacher]:
    """
    Run the driver on these machines, so that their Pods can use its volumes.

    Args:
        kills: How many times to kill the kubelet before and after each of its calls.
    """
    cluster.kubectl("apply", "-f", "-", stdin=DRIVER)
    files, attacher = _files(), Attacher(cluster)
    with contextlib.ExitStack() as undo:
        undo.callback(cluster.kubectl, "delete", "-f", "-", stdin=DRIVER)
        for number in numbers:
            undo.callback(on_host, cluster, number, f"systemctl stop csi-driver; rm -rf {FOLDER}")
            unpack = f"mkdir -p {FOLDER} && tar -x -C {FOLDER}"
            subprocess.run([*shell_on(cluster, number), unpack], input=files, check=True, timeout=120)
            program = f"/opt/hanse/current/runtime/bin/python3 -I {FOLDER}/driver.py $(hostname) {kills}"
            on_host(cluster, number, f"systemd-run --quiet --collect --unit=csi-driver {program}")
            _wait_for_driver(cluster, number)
        attacher.start()
        undo.callback(attacher.end)
        yield attacher
