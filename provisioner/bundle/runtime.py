"""
The runtime of a release: a dynamic loader, shared libraries, Python and zstd that do not depend on the host.

Programs find the runtime at /opt/hanse/c/KEY, where KEY is a hash of its content. That path is short enough to replace
the paths that are compiled into programs and into the loader, so nothing is relinked and no LD_LIBRARY_PATH leaks into
child processes. The scripts in `portable/` start Python and zstd from any directory, for hosts without a release.
"""

import hashlib
from collections.abc import Mapping
from typing import NamedTuple

from cluster import settings
from provisioner.bundle import contents, elf
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.debian_root import DebianRoot
from provisioner.bundle.nftables_compat import without_constant_descriptions

DIRECTORY = "runtime"
"""The runtime's directory in a release."""
KEY_FILE = "key"
LOADER = "ld"
CA_CERTIFICATES = "ca-certificates.crt"
PYTHON_ALIASES = ("kubelet",)
"""Services that start Python through a symlink with their name. Longhorn finds the kubelet by its first argument."""
_KEY_LENGTH = 8
_NFTABLES = "libnftables.so.1"
_PORTABLE = """#!/bin/sh
runtime=${{0%/*}}/..
exec "$runtime/{loader}" --library-path "$runtime" "$runtime/bin/{program}" "$@"
"""


class Runtime(NamedTuple):
    key: str
    files: Mapping[str, bytes]
    """Content by relative path."""


def runtime_path(key: str) -> str:
    """Return the directory in which programs expect the runtime on a host."""
    return f"{settings.RUNTIMES}/{key}"


def relocated(program: bytes, key: str) -> bytes:
    """Return a program that uses the runtime instead of the host's loader and libraries."""
    return elf.with_interpreter(program, f"{runtime_path(key)}/{LOADER}")


def is_executable(path: str) -> bool:
    return path == LOADER or path.startswith(("bin/", "portable/"))


def build_runtime(root: DebianRoot, recipe: str) -> Runtime:
    """`recipe` identifies the code that builds the runtime, so that a change to it results in another key."""
    programs = {"python3": root.program(f"python{contents.PYTHON}"), "zstd": root.program("zstd")}
    modules = dict(root.standard_library())
    extensions = (content for name, content in modules.items() if name.endswith(".so"))
    others = (root.program(name) for name in contents.PROGRAMS.values())
    files = {
        LOADER: root.loader(),
        CA_CERTIFICATES: root.ca_certificates(),
        **root.libraries_for([*programs.values(), *extensions], contents.LOADED_LIBRARIES),
        **root.libraries_for(others),
        **{f"bin/{name}": content for name, content in programs.items()},
        **{f"portable/{name}": _PORTABLE.format(loader=LOADER, program=name).encode() for name in programs},
        **{f"lib/python{contents.PYTHON}/{name}": content for name, content in modules.items()},
    }
    files[_NFTABLES] = without_constant_descriptions(files[_NFTABLES])
    digest = hashlib.sha256(recipe.encode())
    for name, content in sorted(files.items()):
        digest.update(f"{name} {len(content)}\n".encode())
        digest.update(content)
    key = digest.hexdigest()[:_KEY_LENGTH]
    files[KEY_FILE] = f"{key}\n".encode()
    files[LOADER] = _isolated_loader(files[LOADER], root.architecture, runtime_path(key))
    files |= {f"bin/{name}": relocated(content, key) for name, content in programs.items()}
    for name in [name for name in files if name.startswith("libcrypto.so")]:
        # Otherwise the host's openssl.cnf could load a provider that was built for the host's OpenSSL.
        for plugins in ("ossl-modules", "engines-3"):
            files[name] = elf.with_string(
                files[name], f"/usr/lib/{root.architecture.triplet}/{plugins}", runtime_path(key)
            )
    return Runtime(key, files)


def _isolated_loader(loader: bytes, architecture: Architecture, directory: str) -> bytes:
    """Return a loader that searches only `directory` and ignores the host's library cache and preload list."""
    # The loader stores the length of each directory separately, so the replacements are padded with slashes.
    searched = (f"/lib/{architecture.triplet}/", f"/usr/lib/{architecture.triplet}/", "/lib/", "/usr/lib/")
    replacements = (f"{directory}/", f"{directory}/", "/.no/", "/.no/")
    search_path = "\0".join(new.ljust(len(old), "/") for old, new in zip(searched, replacements, strict=True))
    loader = elf.with_string(loader, "\0".join(searched), search_path)
    for file in ("/etc/ld.so.cache", "/etc/ld.so.preload"):
        loader = elf.with_string(loader, file, "/.no/file")
    return loader
