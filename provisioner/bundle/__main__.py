"""Build the release and print the path of its archive, or update the lock file of Debian packages."""

import argparse
import os
import shlex
import sys
from pathlib import Path

from cluster.clock import utc_now
from provisioner.bundle import contents, runtime
from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.archive import unpack_archive
from provisioner.bundle.build import ensure_bundle
from provisioner.bundle.debian.index import PackageIndex
from provisioner.bundle.debian.lock import LOCK_FILE, format_lock, read_timestamp, resolve
from provisioner.bundle.debian.mirrors import find_mirror


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m provisioner.bundle", description=__doc__)
    home = Path(os.environ.get("HANSE_HOME", "~/.hanse")).expanduser()
    parser.add_argument("--cache-dir", type=Path, default=home / "cache")
    parser.add_argument(
        "--arch", type=Architecture, choices=list(Architecture), default=local_architecture() or Architecture.AMD64
    )
    parser.add_argument("--unpack", type=Path, help="unpack into this empty directory, so that the programs run there")
    parser.add_argument("--lock", action="store_true", help="update packages.lock instead of building")
    options = parser.parse_args()
    if options.lock:
        indexes = {architecture: PackageIndex(find_mirror(), architecture, _report) for architecture in Architecture}
        lock = {architecture: resolve(contents.PACKAGES, index.newest) for architecture, index in indexes.items()}
        if format_lock(lock, read_timestamp()) != LOCK_FILE.read_text():  # a new time alone would change the digest
            LOCK_FILE.write_text(format_lock(lock, f"{utc_now():%Y%m%dT%H%M%SZ}"))
        return
    bundle = ensure_bundle(options.cache_dir, _report, [options.arch])
    archive = bundle.archive(options.arch)
    if options.unpack:
        unpack_archive(archive, options.unpack)
        _wrap_programs(options.unpack.absolute())
    sys.stdout.write(f"{archive} {archive.stat().st_size} bytes, release {bundle.digest}\n")


def _wrap_programs(tree: Path) -> None:
    """Replace each program by a script that starts it with the release's loader, which is not in /opt/hanse here."""
    libraries = tree / runtime.DIRECTORY
    for name in contents.PROGRAMS:
        script, program = tree / name, tree / "libexec" / name
        program.parent.mkdir(parents=True, exist_ok=True)
        script.rename(program)
        loader = shlex.join([str(libraries / runtime.LOADER), "--library-path", str(libraries)])
        # HAProxy reloads by executing its argv[0].
        script.write_text(f'#!/bin/sh\nexec {loader} --argv0 "$0" {shlex.quote(str(program))} "$@"\n')
        script.chmod(0o755)


def _report(message: str) -> None:
    sys.stderr.write(f"{message}\n")


if __name__ == "__main__":
    main()
