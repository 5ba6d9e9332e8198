"""
Send a release to the hosts that lack it, and unpack it in /opt/hanse/releases/DIGEST. Ansible sets the link `current`.

A host that runs another release gets only the files that differ, and hosts pass what they get on to each other. If
either fails, the host gets the whole archive from the operator's machine.
"""

import asyncio
import contextlib
import functools
import os
import secrets
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from cluster import settings
from cluster.process.atomic_file import rename_tree_durably
from inventory.model import HostSpec
from provisioner.background import in_background
from provisioner.bundle import runtime
from provisioner.bundle.architectures import Architecture, architecture_of, local_architecture
from provisioner.bundle.archive import unpack_archive
from provisioner.bundle.model import Bundle
from provisioner.errors import HostUnfitError
from provisioner.execution.fan_out import for_each, retry_on_connection_loss
from provisioner.file_lock import file_lock
from provisioner.machines.programs import run_program
from provisioner.phase_status import current_phase
from provisioner.phases.distribution.host_commands import (
    STORED_PREFIX,
    NoSpaceError,
    TransferFailedError,
    call_script,
    unpack,
)
from provisioner.phases.distribution.host_script import hash_files
from provisioner.phases.distribution.payload import Payload, write_delta
from provisioner.phases.distribution.relay import Relay
from provisioner.phases.gather_facts import gather_facts
from provisioner.releases import scratch_files, with_architectures
from provisioner.run import Run

MIN_RELAY_HOSTS = 3
"""Fewer hosts unpack the release while it is uploaded, which is faster than storing it first."""


def architectures_of(run: Run, hosts: Iterable[HostSpec]) -> set[Architecture]:
    """Return the architectures of the hosts whose facts are known. Preflight rejects unsupported ones."""
    return {architecture for host in hosts if (architecture := architecture_of(run.facts_of(host).architecture))}


async def share_bundle(run: Run, bundle: Bundle) -> None:
    """Unpack the release into the directory that local machines mount. This can run while they boot."""
    directory = run.provider.shared_releases
    if directory is not None and not (directory / bundle.digest).exists():
        architecture = local_architecture() or Architecture.AMD64
        bundle = await bundle_for(run, bundle, {architecture})
        await asyncio.to_thread(_link_release, bundle, architecture, run.home.cache, directory / bundle.digest)


def _link_release(bundle: Bundle, architecture: Architecture, cache: Path, release: Path) -> None:
    """
    The local equivalent of the script `host_commands.UNPACK`.

    The cache keeps the release that was unpacked last. Machines mount it read-only, so clusters can share its files.
    """
    unpacked, partial = cache / "unpacked" / bundle.checksums[architecture], _fresh_partial(release)
    # If a program outlived this process, it would write into a directory that the next run deletes.
    launcher = ["setpriv", "--pdeathsig", "KILL"]
    for directory in (unpacked.parent, release.parent):
        directory.mkdir(parents=True, exist_ok=True)
    with file_lock(cache / "unpacked.lock", "the unpacked release"):
        if not unpacked.exists():
            for older in list(unpacked.parent.iterdir()):  # renamed first, so that a killed run leaves none incomplete
                shutil.rmtree(older if older.suffix else older.rename(_fresh_partial(older)))
            unpack_archive(bundle.archive(architecture), incomplete := _fresh_partial(unpacked), launcher)
            rename_tree_durably(incomplete, unpacked)
        if run_program([*launcher, "cp", "-al", str(unpacked), str(partial)], may_fail=True).returncode:
            # The cache is on another file system.
            run_program([*launcher, "cp", "-a", str(unpacked), str(_fresh_partial(release))])
    if (key := partial / runtime.DIRECTORY / runtime.KEY_FILE).exists():
        shared = release.with_name(settings.RUNTIMES_IN_RELEASES) / key.read_text().strip()
        if not shared.exists():
            rename_tree_durably(shutil.copytree(key.parent, _fresh_partial(shared), copy_function=os.link), shared)
    rename_tree_durably(partial, release)


def _fresh_partial(target: Path) -> Path:
    partial = target.with_name(f"{target.name}.partial")
    if partial.exists():
        shutil.rmtree(partial)
    return partial


async def bundle_for(run: Run, bundle: Bundle, architectures: set[Architecture]) -> Bundle:
    """Return the release with archives for these architectures. Raise ProvisionError if one is not available."""
    builds, report = run.builds, run.progress.line
    return await in_background(
        functools.partial(with_architectures, run.home, bundle, architectures, builds, report, run.copy_release)
    )


async def push_bundle(run: Run, bundle: Bundle, hosts: Sequence[HostSpec]) -> None:
    """Send the release to these hosts concurrently, and update their facts."""
    await gather_facts(run, [host for host in hosts if host.name not in run.facts])
    async with ReleaseSender(run, bundle, hosts) as sender:
        await sender.prepare(hosts)
        await for_each(hosts, sender.send)


class ReleaseSender:
    """Sends one release to hosts, which may become ready at different times. Temporary files last for the block."""

    def __init__(self, run: Run, bundle: Bundle, hosts: Sequence[HostSpec]) -> None:
        """`hosts` are all hosts that `send` may be called for."""
        self._run = run
        self._bundle = bundle
        lacking = [host for host in hosts if bundle.digest not in run.facts_of(host).releases]
        self._uses_relays = len(lacking) >= MIN_RELAY_HOSTS
        self._stored = f"{STORED_PREFIX}{secrets.token_hex(4)}"
        self._preparing = asyncio.Lock()
        self._deltas: dict[tuple[Payload, str], Payload | None] = {}
        self._relays: dict[Payload, Relay] = {}
        self._cleanup = contextlib.AsyncExitStack()

    async def __aenter__(self) -> "ReleaseSender":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cleanup.aclose()

    async def prepare(self, hosts: Sequence[HostSpec]) -> None:
        """Get the archives that these hosts need. Raise ProvisionError if one is not available."""
        lacking = [host for host in hosts if self._bundle.digest not in self._run.facts_of(host).releases]
        async with self._preparing:
            await share_bundle(self._run, self._bundle)
            if self._run.provider.shared_releases is None:
                self._bundle = await bundle_for(self._run, self._bundle, architectures_of(self._run, lacking))

    async def send(self, host: HostSpec) -> None:
        """Unpack the release on a host whose facts are known, unless it has it, and update its facts."""
        run, digest = self._run, self._bundle.digest
        await self.prepare([host])

        async def has_release() -> bool:
            return (await run.transport(host).run(["test", "-d", f"{settings.RELEASES}/{digest}"])).exit_code == 0

        if not await has_release():
            await retry_on_connection_loss(lambda: self._send(host), has_release)
        if digest not in run.facts_of(host).releases:
            await gather_facts(run, [host])

    async def _send(self, host: HostSpec) -> None:
        architecture = _host_architecture(self._run, host)
        async with self._preparing:
            self._bundle = await bundle_for(self._run, self._bundle, {architecture})
        whole = Payload(self._bundle.archive(architecture), self._bundle.checksums[architecture])
        try:
            payload = await self._delta_for(host, whole) or whole
            sender = await self._relay(payload).fetch(host) if self._uses_relays else None
        except TransferFailedError as error:
            await self._start_over(host, whole, error)
            return
        try:
            await self._unpack(host, payload, sender)
        except TransferFailedError as error:
            if payload is whole and sender is None:
                raise
            await self._start_over(host, whole, error)

    async def _start_over(self, host: HostSpec, whole: Payload, error: TransferFailedError) -> None:
        self._run.progress.line(f"{error.what} ({error.why}); uploading the whole release instead", host.name)
        if isinstance(error, NoSpaceError):
            await self._run.transport(host).run(["rm", "-f", self._stored])
        await self._unpack(host, whole, None)

    async def _unpack(self, host: HostSpec, payload: Payload, sender: str | None) -> None:
        """`sender` is the result of `Relay.fetch`."""
        run, digest = self._run, self._bundle.digest
        runtimes = run.access.runtime_archive
        await unpack(run.transport(host), digest, payload, runtimes, stored=self._stored, upload=sender is None)
        changes = f", the changes since {payload.base}" if payload.base else ""
        origin = f" from {sender}" if sender else ""
        run.progress.line(f"received release {digest} ({payload.size / 1e6:.1f} MB{changes}){origin}", host.name)

    async def _delta_for(self, host: HostSpec, whole: Payload) -> Payload | None:
        """Return the delta archive for the host's release. The first host's files stand for those of the others."""
        facts = self._run.facts_of(host)
        if (base := facts.release) not in facts.releases:
            return None
        async with self._preparing:
            if (whole, base) not in self._deltas:
                transport = self._run.transport(host)
                [scratch] = self._cleanup.enter_context(scratch_files(self._run.home, f"delta-{len(self._deltas)}"))
                with current_phase().waiting(f"finding the changes since release {base}"):
                    installed = await call_script(transport, hash_files, release=f"{settings.RELEASES}/{base}")
                    self._deltas[whole, base] = await asyncio.to_thread(write_delta, whole, base, installed, scratch)
        return self._deltas[whole, base]

    def _relay(self, payload: Payload) -> Relay:
        if payload not in self._relays:
            self._relays[payload] = Relay(self._run, payload, self._stored)
            self._cleanup.push_async_callback(self._relays[payload].close)
        return self._relays[payload]


def _host_architecture(run: Run, host: HostSpec) -> Architecture:
    machine = run.facts_of(host).architecture
    if (architecture := architecture_of(machine)) is None:
        raise HostUnfitError(
            "the host's architecture is not supported",
            why=f"`uname -m` prints {machine}",
            next_step="Use an x86-64 or arm64 host.",
            host=host.name,
        )
    return architecture
