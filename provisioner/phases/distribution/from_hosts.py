"""
Copy a release from a host, for an operator's machine that lacks its archive. See decision 0024.

Hosts do not keep archives, so the copy is packed from the unpacked release. It is verified with the content digest in
the cluster's state. If the state has none, only masters are asked, because they already control the cluster.
"""

import asyncio
import dataclasses
import os
import tarfile
import threading
from collections.abc import Sequence
from typing import IO

from cluster import settings
from cluster.snapshots.pack_release import pack_command
from inventory.model import HostSpec
from provisioner.bundle.architectures import Architecture, architecture_of
from provisioner.bundle.archive import repack
from provisioner.errors import ProvisionError
from provisioner.facts.ownership import require_own_host
from provisioner.phase_status import current_phase
from provisioner.progress import Progress
from provisioner.releases import recorded_contents, scratch_files, store_copy
from provisioner.state import ClusterHome
from provisioner.transports.base import Transport
from provisioner.transports.login import SshAccess
from provisioner.transports.reconnecting import ReconnectingTransport
from provisioner.transports.ssh import connect

_ARCHITECTURE = '[ -d "$1" ] && uname -m'


class ReleaseCopier:
    """
    Implements `releases.CopyRelease`. It blocks, and opens its own connections, because it is also needed while a run
    is connecting to a new host that has no Python.
    """

    def __init__(self, home: ClusterHome, hosts: Sequence[HostSpec], access: SshAccess, progress: Progress) -> None:
        self._home = home
        self._hosts = hosts
        # A host that has the release is pinned already, and has Python.
        self._access = dataclasses.replace(access, accept_new_host_keys=False, runtime_archive=lambda _: None)
        self._progress = progress
        self._asked: set[tuple[str, Architecture]] = set()
        self._turn = threading.Lock()

    def __call__(self, digest: str, architecture: Architecture) -> None:
        with self._turn:
            if (digest, architecture) not in self._asked:
                self._asked.add((digest, architecture))
                asyncio.run(self._copy(digest, architecture))

    async def _copy(self, digest: str, architecture: Architecture) -> None:
        expected = recorded_contents(self._home, digest, architecture)
        for host in sorted(self._hosts, key=lambda host: not host.serves_api):
            if not expected and not host.serves_api:
                return
            try:
                transport = await self._connect(host)
                try:
                    if await self._copy_from(transport, digest, architecture, expected):
                        return
                finally:
                    await transport.close()
            except ProvisionError as error:
                self._progress.line(f"warning: cannot copy release {digest}: {error.what}: {error.why}", host.name)

    async def _connect(self, host: HostSpec) -> Transport:
        return ReconnectingTransport(
            await connect(host, self._access),
            lambda: connect(host, self._access),
            lambda text: self._progress.line(text, host.name),
        )

    async def _copy_from(self, transport: Transport, digest: str, architecture: Architecture, expected: str) -> bool:
        """Return False if the host does not have the release for this architecture. Raise ProvisionError."""
        release, host = f"{settings.RELEASES}/{digest}", transport.host
        machine = await transport.run(["sh", "-c", _ARCHITECTURE, "sh", release])
        if architecture_of(machine.stdout.strip()) is not architecture:
            return False
        await require_own_host(transport, self._home)
        self._progress.line(f"copying release {digest} to this machine", host)
        with scratch_files(self._home, f"received-{os.getpid()}", f"copy-{os.getpid()}") as (received, archive):
            with received.open("wb") as out:
                result = await transport.stream_out(pack_command(release), lambda data: _write(out, data))
            if result.exit_code != 0:
                raise _copy_error("cannot pack it", result.failure)
            try:
                with current_phase().waiting("verifying the copy of the release"):
                    actual = await asyncio.to_thread(repack, received, archive)
            except tarfile.TarError as error:
                raise _copy_error("the copy is damaged", str(error)) from error
            if expected and actual != expected:
                raise _copy_error(f"{release} has been modified", f"its content digest is {actual}, not {expected}")
            store_copy(self._home, digest, architecture, archive)
        if not expected:
            warning = f"warning: the state has no content digest of release {digest}, so the copy was not verified"
            self._progress.line(warning, host)
        return True


def _write(out: IO[bytes], data: bytes) -> None:
    try:
        out.write(data)
    except OSError as error:  # the transport would take it for a lost connection
        raise _copy_error("cannot store it on this machine", str(error)) from error


def _copy_error(what: str, why: str) -> ProvisionError:
    return ProvisionError(what, why=why, next_step="Import the release with `provision bundle import FILE`.")
