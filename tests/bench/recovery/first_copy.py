"""Compare the first copy of a volume with `btrfs send` over SSH, into the same image of another host."""

import base64
import secrets
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import uvloop

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.data.copies.instant.node_copies import NodeCopies
from cluster.data.copies.instant.relay import Relay
from cluster.kubelet.volumes.btrfs.pool import DIRECTORY, Pool
from cluster.settings import LOCAL_VOLUMES_DIR
from tests.bench.figures import Figures
from tests.bench.recovery.rounds import add_rounds, alternate
from tests.copies.sites import sh
from tests.machines.windows import Maintained

_REPLICA, _PROGRAM, _POOL = "pvc-bench", "/var/tmp/btrfs-program", LOCAL_VOLUMES_DIR / DIRECTORY
_BTRFS = f"{_PROGRAM}/ld-* --library-path {_PROGRAM} {_PROGRAM}/btrfs -q"


def measure(figures: Figures, site: Maintained, ends: tuple[str, str], volume: str, size: int) -> None:
    """
    `volume` is on the first of the `ends`, and has one file with `size` random bytes.

    This process relays the copy, as the controller manager would. `btrfs send` reads an image on this machine, so that
    it needs only one connection.
    """
    name = f"bench-{secrets.token_hex(4)}"

    def call(work: Callable[[NodeCopies, NodeCopies], Awaitable[object]]) -> float:
        async def timed() -> float:
            async with ApiClient(load_kubeconfig(site.kubeconfig)) as client:
                began = time.monotonic()
                await work(*(NodeCopies(client, node) for node in ends))
                return time.monotonic() - began

        return uvloop.run(timed())

    def wait_until_freed() -> None:
        site.on_hosts(f"sleep 2; {_BTRFS} filesystem sync {_POOL}; {_BTRFS} subvolume sync {_POOL}", only=ends[1])

    def own() -> float:
        seconds = call(lambda source, target: Relay(source, target).send(volume, _REPLICA, name))
        call(lambda _, target: target.drop(_REPLICA, name))
        wait_until_freed()
        return size / 10**6 / seconds

    def over_ssh() -> float:
        began, ssh = time.monotonic(), " ".join(site.ssh(ends[1]))
        sh(f"set -o pipefail; btrfs -q send plain | {ssh} '{_BTRFS} receive {_POOL} && sync -f {_POOL}'", image.path)
        seconds = time.monotonic() - began
        site.on_hosts(f"{_BTRFS} subvolume delete {_POOL}/plain", only=ends[1])
        wait_until_freed()
        return size / 10**6 / seconds

    _install_btrfs(site, ends[1])
    call(lambda source, _: source.take([volume], name))
    call(lambda _, target: target.create_replica(_REPLICA, 2 * size))
    with tempfile.TemporaryDirectory(dir=site.operator.home) as folder:
        (image := Pool(Path(folder))).provide(size // 2**20 * 2**20 + 2**30)
        try:
            sh(f"btrfs subvolume create new; head -c {size} /dev/urandom > new/file", image.path)
            sh("btrfs subvolume snapshot -r new plain", image.path)
            add_rounds(figures, "first copy", alternate({"SSH": over_ssh, "Hanse": own}), "MB/s")
        finally:
            image.remove()
    call(lambda _, target: target.delete_replica(_REPLICA))


def _install_btrfs(site: Maintained, host: str) -> None:
    """The hosts lack the program, so they get this machine's with its libraries."""
    pack = 'tar -czh $(which btrfs) $(ldd $(which btrfs) | grep -o "/[^ ]*") --transform "s|.*/||"'
    archive = base64.b64encode(subprocess.run(["sh", "-c", pack], capture_output=True, check=True).stdout).decode()
    site.on_hosts(f"mkdir -p {_PROGRAM}; base64 -d <<END | tar -xzC {_PROGRAM}\n{archive}\nEND", only=host)
