"""
Provide etcdutl on hosts whose release has etcd 3.4 and therefore lacks it.

etcdctl 3.4 can restore a snapshot but cannot raise the revision. etcd 3.4 opens the data that etcdutl writes.
"""

import asyncio
from collections.abc import Iterator
from pathlib import Path

from cluster import settings
from cluster.process.atomic_file import SHELL_FUNCTIONS
from provisioner.bundle.architectures import Architecture, architecture_of
from provisioner.bundle.archive import read_members
from provisioner.bundle.build import ensure_bundle
from provisioner.bundle.elf import with_interpreter
from provisioner.errors import ProvisionError
from provisioner.run import Run
from provisioner.transports.base import CHUNK_SIZE, Transport

ON_HOST = "/var/lib/hanse/snapshots/etcdutl"
_RECEIVE = f"""{SHELL_FUNCTIONS}
umask 077; mkdir -p "$(dirname "$1")" && cat > "$1.part" && chmod 0700 "$1.part" && rename_durably "$1.part" "$1"
"""


async def etcdutl_on(run: Run, transport: Transport) -> str:
    """Return the path of etcdutl on the host. If the host has none, send the one of the installed release."""
    for path in (str(settings.CURRENT_RELEASE / "bin" / "etcdutl"), ON_HOST):
        if (await transport.run(["test", "-x", path])).exit_code == 0:
            return path
    architecture = architecture_of((await transport.run(["uname", "-m"])).stdout.strip()) or Architecture.AMD64
    bundle = await asyncio.to_thread(ensure_bundle, run.home.cache, run.progress.line, [architecture], run.builds)
    content = _program(bundle.archive(architecture), architecture)
    result = await transport.stream_in(["sh", "-c", _RECEIVE, "sh", ON_HOST], content)
    next_step = "Check the free space in /var/lib on the host, then run the command again."
    result.checked("cannot send etcdutl", next_step, transport.host)
    return ON_HOST


def _program(archive: Path, architecture: Architecture) -> Iterator[bytes]:
    for member, content in read_members(archive):
        if member.name == "./bin/etcdutl" and content is not None:
            # The host lacks the runtime of the installed release, so the program must use the host's loader.
            program = with_interpreter(content.read(), architecture.loader)
            yield from (program[start : start + CHUNK_SIZE] for start in range(0, len(program), CHUNK_SIZE))
            return
    raise ProvisionError(
        "cannot find etcdutl", why=f"{archive} does not contain it", next_step="Delete that file and run again."
    )
