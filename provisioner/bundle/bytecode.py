"""
Compile Python modules ahead of time, because services cannot write bytecode into a release.

If this machine can run neither the release's Python nor one of the same version, hosts compile after unpacking.
"""

import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from provisioner.bundle import runtime
from provisioner.bundle.contents import PYTHON
from provisioner.bundle.errors import BundleBuildError

UNCOMPILED = "uncompiled"
"""A file of this name marks a release that hosts must compile."""
COMPILE_ARGUMENTS = ("-IBS", "-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash")
"""With unchecked hashes, an import does not read the source. A portable Python cannot start workers with -j."""


class Compiler(NamedTuple):
    argv: tuple[str, ...]
    directory: Path | None = None


def find_compiler(native_runtime: Path | None) -> Compiler | None:
    """Return a Python of the release's version that runs here. `native_runtime` is a runtime for this machine."""
    # The paths are relative because the loader splits --library-path at colons, which the cache's path may contain.
    bundled = Compiler((f"./{runtime.LOADER}", "--library-path", ".", "bin/python3"), native_runtime)
    if native_runtime is not None and _runs(bundled):
        return bundled
    return Compiler((sys.executable,)) if "{}.{}".format(*sys.version_info) == PYTHON else None


def compile_modules(compiler: Compiler | None, directory: Path) -> None:
    if compiler is None:
        return
    argv = [*compiler.argv, *COMPILE_ARGUMENTS, "-s", str(directory.absolute()), str(directory.absolute())]
    result = subprocess.run(argv, cwd=compiler.directory, capture_output=True, text=True, errors="replace", check=False)
    if result.returncode != 0:
        raise BundleBuildError(
            "cannot compile the services",
            why=(result.stdout + result.stderr).strip()[-400:] or f"compileall exited with code {result.returncode}",
            next_step="Fix the module that the message names.",
        )


def _runs(compiler: Compiler) -> bool:
    try:
        argv = [*compiler.argv, "-IBS", "-c", ""]
        return subprocess.run(argv, cwd=compiler.directory, capture_output=True, check=False).returncode == 0
    except OSError:  # for example, the cache is on a file system that is mounted with noexec
        return False
