"""
The root file system that local machines share: a minimal Debian, like a freshly installed host.

mmdebstrap builds it once (about 25 s, 210 MB), and it is cached under a hash of its inputs. Each machine mounts its own
overlay on top and never writes to the image.
"""

import hashlib
import json
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from cluster.process.atomic_file import rename_tree_durably
from provisioner.bundle.debian.mirrors import MIRROR_VARIABLE
from provisioner.file_lock import file_lock
from provisioner.machines.base import Report
from provisioner.machines.programs import killed_with_parent, run_program

REQUIRED_PACKAGES = ("dbus", "openssh-server", "systemd", "systemd-sysv")
"""The packages that a machine needs to boot and accept SSH connections."""
_TOOLS = ("ca-certificates", "iproute2", "procps", "python3", "zstd")


@dataclass(frozen=True, slots=True)
class BaseImage:
    suite: str = "bookworm"
    packages: tuple[str, ...] = tuple(sorted((*REQUIRED_PACKAGES, *_TOOLS)))


DEFAULT_IMAGE = BaseImage()
DEFAULT_IMAGE_NAME = "debian-12"
NAMED_IMAGES = {DEFAULT_IMAGE_NAME: DEFAULT_IMAGE, "debian-13": BaseImage("trixie")}
"""The images that a pool of local machines can use."""

_RECIPE = "2"
"""Increase this when the build steps change, so that cached images are rebuilt."""

_EXCLUDED = ("/usr/share/man/*", "/usr/share/doc/*", "/usr/share/locale/*")

_MOUNT_POINT = Path("/mnt")
_WITH_CACHE_MOUNTED = f'mount --bind "$1" {_MOUNT_POINT}; shift; exec "$@"'
"""apt rejects paths that contain quotes. The bind mount exists only in mmdebstrap's own mount namespace."""

_MASKED = (
    # A local machine is short-lived and has no console and no ext4 file system of its own.
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "console-getty.service",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "systemd-networkd-wait-online.service",
)


def ensure_base_image(cache: Path, report: Report, image: BaseImage = DEFAULT_IMAGE) -> Path:
    """Return the image's directory, and build it if it is not cached. Concurrent runs build it only once."""
    inputs = [_RECIPE, image.suite, image.packages, _EXCLUDED, _MASKED]
    key = hashlib.sha256(json.dumps(inputs).encode()).hexdigest()[:12]
    root = cache / f"machine-{key}"
    if root.exists():
        return root
    cache.mkdir(parents=True, exist_ok=True)
    with file_lock(cache / "machine.lock", "the base image"):
        if root.exists():
            return root
        report(f"Building the machines' base image (Debian {image.suite}, about half a minute, once)")
        for incomplete in cache.glob(".machine-*"):
            shutil.rmtree(incomplete)
        partial = cache / f".machine-{key}"
        excluded = [f"--dpkgopt=path-exclude={pattern}" for pattern in _EXCLUDED]
        mirror = os.environ.get(MIRROR_VARIABLE, "")
        argv = ["mmdebstrap", "--quiet", "--mode=root", "--variant=minbase", f"--include={','.join(image.packages)}"]
        argv += [*excluded, image.suite, str(_MOUNT_POINT / partial.name), *([mirror] if mirror else [])]
        run_program(killed_with_parent(["sh", "-ec", _WITH_CACHE_MOUNTED, "sh", str(cache), *argv]))
        _prepare(partial)
        rename_tree_durably(partial, root)
    return root


def _prepare(root: Path) -> None:
    units = root / "etc/systemd/system"
    for unit in _MASKED:
        (units / unit).unlink(missing_ok=True)
        (units / unit).symlink_to("/dev/null")
    wants = units / "multi-user.target.wants"
    wants.mkdir(exist_ok=True)
    (wants / "systemd-networkd.service").symlink_to("/lib/systemd/system/systemd-networkd.service")
    # Each machine gets its own host keys and machine ID.
    for key in (root / "etc/ssh").glob("ssh_host_*"):
        key.unlink()
    (root / "etc/machine-id").write_text("")
    for leftover in ("etc/hostname", "etc/resolv.conf"):
        (root / leftover).unlink(missing_ok=True)
