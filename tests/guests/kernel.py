"""
The guests' kernel: user-mode Linux, built from Debian's source with the options in kernel.config.

Debian's own build has no NAT for nftables. The source comes from the backports, because Linux 6.16 added the mode
`seccomp=on`, whose system calls are much faster.
"""

import hashlib
import os
import re
import subprocess
import tempfile
from pathlib import Path

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.debian.fetch import unpack_packages
from provisioner.bundle.debian.index import PackageIndex
from provisioner.bundle.debian.mirrors import find_mirror
from provisioner.file_lock import file_lock

SUITE = "trixie-backports"
OPTIONS = [line for line in Path(__file__).with_name("kernel.config").read_text().splitlines() if line[:1] == "C"]
_EDITS = (
    # cpusets need a kernel for several CPUs, which masks their signals with a system call for each spinlock. A guest
    # has one CPU, and would spend a third of its time on that.
    ("smp.c", "\t__local_ipi_set(", "\tif (uml_ncpus > 1) __local_ipi_set("),
    # A nested interrupt overwrites the list of events. While the network is busy, the disk then hangs for ever.
    ("irq.c", "#define MAX_EPOLL_EVENTS 64", "#define MAX_EPOLL_EVENTS 1"),
)
"""A file in arch/um/os-Linux, a text in it, and its replacement."""


def kernel_folder(cache: Path) -> Path:
    inputs = repr((SUITE, sorted(OPTIONS), _EDITS))
    return cache / f"guest-kernel-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}"


def ensure_kernel(cache: Path) -> Path:
    """Return a folder with the program `linux` and its modules in `lib/modules`. Build them if the cache has none."""
    folder = kernel_folder(cache)
    with file_lock(cache / "guest-kernel.lock", "the guests' kernel"):
        if not folder.exists():
            print("Building the guests' kernel (about half an hour of one core, once)", flush=True)
            with tempfile.TemporaryDirectory(dir=cache) as scratch:
                _build(_unpack_source(Path(scratch)), Path(scratch, "built"))
                Path(scratch, "built").rename(folder)
    return folder


def _unpack_source(scratch: Path) -> Path:
    newest = PackageIndex(find_mirror(), Architecture.AMD64, print).newest(SUITE, "linux-source")
    [package] = re.findall(r"linux-source-[\d.]+", newest.depends)
    unpack_packages({SUITE: (package,)}, scratch, scratch)
    subprocess.run(["tar", "-xf", f"usr/src/{package}.tar.xz"], cwd=scratch, check=True)
    return scratch / package


def _build(source: Path, target: Path) -> None:
    def make(*arguments: str) -> None:
        # The options of a calling `make soak`, such as its variables, are not meant for this build.
        environment = {"PATH": f"{os.defpath}:/usr/sbin:/sbin"}
        subprocess.run(["make", "--silent", "ARCH=um", *arguments], cwd=source, env=environment, check=True)

    for name, old, new in _EDITS:
        text = (file := source / "arch/um/os-Linux" / name).read_text()
        assert old in text, f"{file} has changed: see whether it still needs {new!r}"
        file.write_text(text.replace(old, new))
    (source / "wanted.config").write_text("\n".join([*OPTIONS, ""]))
    make("KCONFIG_ALLCONFIG=wanted.config", "allnoconfig")
    dropped = set(OPTIONS) - set((source / ".config").read_text().splitlines())
    assert not dropped, f"{source.name} does not accept these lines of kernel.config: {sorted(dropped)}"
    make(f"--jobs={os.cpu_count()}", "linux", "modules")
    make(f"INSTALL_MOD_PATH={target}", "modules_install")
    (source / "vmlinux").rename(target / "linux")
