"""The runtime, images and host files of this suite's node."""

import contextlib
import json
import os
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from cluster.kubelet.volumes.mounts import mount_tmpfs
from provisioner.bundle.elf import with_interpreter
from tests.compare.node.kubelets import Node
from tests.compare.suite import ComparisonError
from tests.fakes.oci_images import BUSYBOX, image_archive

USER_IMAGE, NAMED_USER_IMAGE = "hanse.local/user:1", "hanse.local/named-user:1"
HOST_FILES = "$HOST_DIRECTORY/files"
SECCOMP_PROFILE = "profiles/log.json"
_LOADER = "/lib64/ld-linux-x86-64.so.2"
_RUNTIME = ("containerd", "containerd-shim-runc-v2", "ctr")


@contextlib.contextmanager
def release_runtime() -> Iterator[None]:
    """Put the release's containerd on the PATH. Debian's lacks recursive read-only mounts and image volumes."""
    release = Path(os.environ.get("HANSE_ETCD_BIN", ""))
    if not (release / "containerd").exists():
        raise ComparisonError("set HANSE_ETCD_BIN to the bin directory of a release, as `make compare` does")
    with tempfile.TemporaryDirectory() as directory:
        for program in _RUNTIME:
            # The shim executes itself, which fails in the scripts that start a release's programs here.
            content = (release.parent / "libexec/bin" / program).read_bytes()
            Path(directory, program).write_bytes(with_interpreter(content, _LOADER))
            Path(directory, program).chmod(0o755)
        with mock.patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}"):
            yield


def images() -> list[bytes]:
    files = {
        "bin/busybox": BUSYBOX.read_bytes(),
        "etc/passwd": b"root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n",
        "etc/group": b"root:x:0:\napp:x:1001:\nextra:x:50:app\n",
    }
    return [
        image_archive(name, files, links={"bin/sleep": "busybox"}, entrypoint=["sleep"], command=["1500"], user=user)
        for name, user in ((USER_IMAGE, "1000"), (NAMED_USER_IMAGE, "app"))
    ]


def create_host_files(node: Node) -> None:
    """Create what hostPath and local volumes refer to, and a seccomp profile."""
    root = node.host.directory / "files"
    _directory(root / "directory", 0o750)
    (root / "file").write_text("of the host")
    (root / "file").chmod(0o604)
    (root / "link").symlink_to("directory")
    (root / "outside").symlink_to(node.host.directory / "cni")
    for name, kind in (("socket", stat.S_IFSOCK), ("character", stat.S_IFCHR), ("block", stat.S_IFBLK)):
        os.mknod(root / name, kind | 0o600, 0)
    _directory(root / "with-mount", 0o755)
    _directory(root / "with-mount/inner", 0o755)
    mount_tmpfs(root / "with-mount/inner", 1 << 20)
    for policy in ("Always", "OnRootMismatch"):
        _directory(root / f"local/different-{policy}", 0o700)
        _directory(root / f"local/matching-{policy}", 0o2770, 2000)
    profile = node.root_directory / "seccomp" / SECCOMP_PROFILE
    profile.parent.mkdir(parents=True)
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW"}))


def _directory(path: Path, mode: int, group: int = 0) -> None:
    path.mkdir(parents=True)
    (path / "data").write_text("old")
    (path / "data").chmod(0o600)
    os.chown(path, 0, group)
    path.chmod(mode)
