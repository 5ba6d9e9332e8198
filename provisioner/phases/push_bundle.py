"""
Send a release to the hosts that lack it. The archive is unpacked while it arrives, verified, and then renamed.

A host stores it in /opt/hanse/releases/DIGEST, and Ansible sets the link `current`. An interrupted transfer leaves a
`.partial` directory, which the next one replaces.
"""

import asyncio
import os
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from cluster import settings
from inventory.model import HostSpec
from provisioner.bundle import runtime
from provisioner.bundle.architectures import Architecture, architecture_of, local_architecture
from provisioner.bundle.archive import unpack_archive
from provisioner.bundle.bytecode import COMPILE_ARGUMENTS, UNCOMPILED
from provisioner.bundle.model import Bundle
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.execution.fan_out import for_each, retry_on_connection_loss
from provisioner.phases.gather_facts import gather_facts
from provisioner.releases import with_architectures
from provisioner.run import Run
from provisioner.transports.base import Transport, file_chunks
from provisioner.transports.host_python import temporary_runtime

_OLD_RELEASE_CHECK = ("/usr/bin/python3", "-c", "import sys; sys.exit(sys.version_info[:2] != (3, 11))")
"""Releases without a runtime were compiled for the host's Python 3.11."""

_RECEIVE = f"""
set -eu
release=$1 sha256=$2 zstd=$3
mkdir -p {settings.RELEASES}/{settings.RUNTIMES_IN_RELEASES}; cd {settings.RELEASES}
[ -h {settings.RUNTIMES} ] || ln -s {settings.RELEASES.name}/{settings.RUNTIMES_IN_RELEASES} {settings.RUNTIMES}
tree=$release.partial
rm -rf "$tree"; mkdir "$tree"
{{ tee /dev/fd/3 | sha256sum > "$tree/.sha256"; }} 3>&1 | "$zstd" -dcq | tar -xf - -C "$tree"
read -r sum _ < "$tree/.sha256"; rm "$tree/.sha256"
if [ "$sum" != "$sha256" ]; then echo "sha256 is $sum, expected $sha256" >&2; rm -rf "$tree"; exit 9; fi
if [ -d "$tree/{runtime.DIRECTORY}" ]; then
    if [ -e "$tree/{UNCOMPILED}" ]; then
        "$PWD/$tree/{runtime.DIRECTORY}/portable/python3" {" ".join(COMPILE_ARGUMENTS)} -s "$tree" "$tree" >&2
    fi
    read -r key < "$tree/{runtime.DIRECTORY}/{runtime.KEY_FILE}"
    shared={settings.RUNTIMES_IN_RELEASES}/$key
    if [ ! -d "$shared" ]; then
        rm -rf "$shared.partial"; cp -al "$tree/{runtime.DIRECTORY}" "$shared.partial"; mv "$shared.partial" "$shared"
    fi
fi
if [ -d "$release" ]; then rm -rf "$tree"; else mv "$tree" "$release"; fi
"""


def architectures_of(run: Run, hosts: Iterable[HostSpec]) -> set[Architecture]:
    """Return the architectures of the hosts whose facts are known. Preflight rejects unsupported ones."""
    return {one for host in hosts if (one := architecture_of(run.facts_of(host).architecture))}


async def share_bundle(run: Run, bundle: Bundle) -> None:
    """Unpack the release into the directory that local machines mount. This can run while they boot."""
    directory = run.provider.shared_releases
    if directory is not None and not (directory / bundle.digest).exists():
        architecture = local_architecture() or Architecture.AMD64
        bundle = await bundle_for(run, bundle, {architecture})
        await asyncio.to_thread(_unpack, bundle.archive(architecture), directory / bundle.digest)


def _unpack(archive: Path, release: Path) -> None:
    """The local equivalent of the script `_RECEIVE`."""
    partial = _fresh_partial(release)
    # If tar outlived this process, it would write into a directory that the next run deletes.
    unpack_archive(archive, partial, ["setpriv", "--pdeathsig", "KILL"])
    if (key := partial / runtime.DIRECTORY / runtime.KEY_FILE).exists():
        shared = release.with_name(settings.RUNTIMES_IN_RELEASES) / key.read_text().strip()
        if not shared.exists():
            shutil.copytree(key.parent, _fresh_partial(shared), copy_function=os.link).rename(shared)
    partial.rename(release)


def _fresh_partial(target: Path) -> Path:
    partial = target.with_name(f"{target.name}.partial")
    if partial.exists():
        shutil.rmtree(partial)
    return partial


async def bundle_for(run: Run, bundle: Bundle, architectures: set[Architecture]) -> Bundle:
    """Return the release with archives for these architectures. Raise ProvisionError if one is not available."""
    return await asyncio.to_thread(
        with_architectures, run.home, bundle, architectures, run.spec.components, run.progress.line
    )


async def push_bundle(run: Run, bundle: Bundle, hosts: Sequence[HostSpec]) -> None:
    """Send the release to these hosts concurrently, and update their facts."""
    await share_bundle(run, bundle)

    async def has_release(host: HostSpec) -> bool:
        return (await run.transport(host).run(["test", "-d", f"{settings.RELEASES}/{bundle.digest}"])).exit_code == 0

    await gather_facts(run, [host for host in hosts if host.name not in run.facts])
    present = await for_each(hosts, has_release)
    lacking = [host for host in hosts if not present[host.name]]
    complete = await bundle_for(run, bundle, architectures_of(run, lacking))

    async def send(host: HostSpec) -> None:
        architecture = _host_architecture(run, host)
        await retry_on_connection_loss(lambda: _send(run, host, complete, architecture), lambda: has_release(host))
        size = complete.archive(architecture).stat().st_size
        run.progress.line(f"received release {bundle.digest} ({size / 1e6:.0f} MB)", host.name)

    await for_each(lacking, send)
    await gather_facts(run, [host for host in hosts if bundle.digest not in run.facts_of(host).releases])
    await for_each(hosts, lambda host: _require_python(run, host, bundle.digest))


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


async def _require_python(run: Run, host: HostSpec, digest: str) -> None:
    versions = run.facts_of(host).releases.get(digest)
    if versions and not versions.has_runtime and (await run.transport(host).run(_OLD_RELEASE_CHECK)).exit_code != 0:
        raise HostUnfitError(
            f"release {digest} cannot run on this host",
            why="it does not include Python, and needs Debian 12 with python3 installed",
            next_step=f"Run `{run.home.command('upgrade')}` first. Newer releases run on any systemd host.",
            host=host.name,
        )


async def _send(run: Run, host: HostSpec, bundle: Bundle, architecture: Architecture) -> None:
    transport = run.transport(host)
    if (await transport.run(["zstd", "--version"])).exit_code == 0:
        await _stream(transport, bundle, architecture, "zstd")
        return
    async with temporary_runtime(transport, run.access.runtime_archive) as programs:
        await _stream(transport, bundle, architecture, f"{programs}/zstd")


async def _stream(transport: Transport, bundle: Bundle, architecture: Architecture, zstd: str) -> None:
    argv = ["sh", "-c", _RECEIVE, "sh", bundle.digest, bundle.checksums[architecture], zstd]
    result = await transport.stream_in(argv, file_chunks(bundle.archive(architecture)))
    if result.exit_code != 0:
        error = HostUnfitError if "No space left" in result.stderr else ProvisionError
        raise error(
            "cannot unpack the release",
            why=result.stderr.strip()[-300:] or f"exit code {result.exit_code}",
            next_step=f"Check the free space in {settings.INSTALL_ROOT}, then run the command again.",
            host=transport.host,
        )
