"""
The commands that store, forward and unpack a payload on a host.

A release is unpacked in a `.partial` directory, verified, written to disk, and then renamed. The next transfer replaces
a directory that an interrupted one left.
"""

import inspect
import json
from collections.abc import Callable
from typing import Any

from cluster import settings
from cluster.process.atomic_file import SHELL_FUNCTIONS
from provisioner.bundle import runtime
from provisioner.bundle.bytecode import COMPILE_ARGUMENTS, UNCOMPILED
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.phases.distribution import host_script
from provisioner.phases.distribution.payload import SCRIPT_IN_DELTA, Payload
from provisioner.transports.base import CommandResult, Transport, file_chunks
from provisioner.transports.host_python import RuntimeArchives, temporary_runtime

STORED_PREFIX = f"{settings.RELEASES}/.transfer-"
"""The start of the path at which a host keeps a payload for other hosts."""

UNPACK = f"""{SHELL_FUNCTIONS}
set -eu
release=$1 sha256=$2 zstd=$3 base=$4 stored=$5 source=$6
mkdir -p {settings.RELEASES}/{settings.RUNTIMES_IN_RELEASES}; cd {settings.RELEASES}
[ -h {settings.RUNTIMES} ] || ln -s {settings.RELEASES.name}/{settings.RUNTIMES_IN_RELEASES} {settings.RUNTIMES}
for old in {STORED_PREFIX}*; do [ "$old" = "$stored" ] || rm -f "$old"; done
[ "$source" = stdin ] || exec < "$stored"
tree=$release.partial
rm -rf "$tree"; mkdir "$tree"
{{ tee /dev/fd/3 | sha256sum > "$tree/.sha256"; }} 3>&1 | "$zstd" -dcq | tar -xf - -C "$tree"
read -r sum _ < "$tree/.sha256"; rm "$tree/.sha256"
if [ "$sum" != "$sha256" ]; then echo "sha256 is $sum, expected $sha256" >&2; rm -rf "$tree"; exit 9; fi
if [ -n "$base" ]; then
    python3 -IB "$tree/{SCRIPT_IN_DELTA}" "$PWD/$base" "$tree" || {{ rm -rf "$tree"; exit 9; }}
    rm -r "$tree/{host_script.DELTA_DIRECTORY}"
fi
if [ -d "$tree/{runtime.DIRECTORY}" ]; then
    if [ -e "$tree/{UNCOMPILED}" ]; then
        "$PWD/$tree/{runtime.DIRECTORY}/portable/python3" {" ".join(COMPILE_ARGUMENTS)} -s "$tree" "$tree" >&2
    fi
    read -r key < "$tree/{runtime.DIRECTORY}/{runtime.KEY_FILE}"
    shared={settings.RUNTIMES_IN_RELEASES}/$key
    if [ ! -d "$shared" ]; then
        rm -rf "$shared.partial"; cp -al "$tree/{runtime.DIRECTORY}" "$shared.partial"
        rename_tree_durably "$shared.partial" "$shared"
    fi
fi
if [ -d "$release" ]; then rm -rf "$tree"; else rename_tree_durably "$tree" "$release"; fi
"""
STORE = """
set -eu
mkdir -p "${1%/*}"
sum=$(tee "$1" | sha256sum); sum=${sum%% *}
if [ "$sum" != "$2" ]; then echo "sha256 is $sum, expected $2" >&2; rm -f "$1"; exit 9; fi
"""
# When the connection ends, the helper kills this command's process group. The part in another session then cleans up.
DELETE_AFTERWARDS = """sleep 86400 | setsid sh -c 'cat; rm -f "$1"' sh "$1" > /dev/null 2>&1"""
SCRIPT = inspect.getsource(host_script).encode()


class TransferFailedError(ProvisionError):
    """A command of a transfer failed on a host that is still connected."""


class NoSpaceError(TransferFailedError, HostUnfitError):
    """The host's disk is full."""


async def call_script(transport: Transport, function: Callable[..., object], **arguments: object) -> Any:
    """Call a function of `host_script` on the host, once. Raise TransferFailedError or HostUnreachableError."""
    call = f"call({function.__name__}, json.loads({json.dumps(arguments)!r}))\n"
    result = await transport.run(["python3", "-IB", "-"], stdin=SCRIPT + call.encode(), once=True)
    _require_success(transport, result, "cannot transfer the release")
    return json.loads(result.stdout)


async def store(transport: Transport, payload: Payload, path: str) -> None:
    """Upload the payload to a file and verify it. Raise TransferFailedError or HostUnreachableError."""
    result = await transport.stream_in(["sh", "-c", STORE, "sh", path, payload.sha256], file_chunks(payload.path))
    _require_success(transport, result, "cannot store the release")


async def unpack(
    transport: Transport, release: str, payload: Payload, runtimes: RuntimeArchives, *, stored: str, upload: bool
) -> None:
    """
    Unpack the payload while it is uploaded, or else from the host's file `stored`. Raise ProvisionError.

    Other stored payloads, which a power loss can leave behind, are deleted.
    """

    async def with_program(zstd: str) -> None:
        argv = [
            "sh",
            "-c",
            UNPACK,
            "sh",
            release,
            payload.sha256,
            zstd,
            payload.base,
            stored,
            "stdin" if upload else "file",
        ]
        result = await (
            transport.stream_in(argv, file_chunks(payload.path)) if upload else transport.run(argv, once=True)
        )
        _require_success(transport, result, "cannot unpack the release")

    if (await transport.run(["zstd", "--version"])).exit_code == 0:
        await with_program("zstd")
        return
    async with temporary_runtime(transport, runtimes) as programs:
        await with_program(f"{programs}/zstd")


def _require_success(transport: Transport, result: CommandResult, what: str) -> None:
    error = NoSpaceError if "No space left" in result.stderr else TransferFailedError
    next_step = f"Check the free space in {settings.INSTALL_ROOT}, then run the command again."
    result.checked(what, next_step, transport.host, error)
