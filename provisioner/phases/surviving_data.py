"""
Find etcd's data on a disk that has survived the reinstallation of its host, so that its member can start again.

This matters only without a quorum, where the alternative is a snapshot that lacks the latest writes.
"""

from collections.abc import Sequence

from cluster import settings
from inventory.model import HostSpec, Role
from inventory.settings.export import bind_mounts
from provisioner.execution.fan_out import for_each
from provisioner.operations.etcd import run_checked
from provisioner.phases.require_dead import was_reinstalled
from provisioner.run import Run

CHECKS = ("remains.etcd-data", "disk.data-directories")
"""The preflight checks that such data fails."""
_DATA = str(settings.ETCD_DATA_DIR)
_BIND = 'mkdir -p "$2" && { [ "$1" -ef "$2" ] || mount --bind "$1" "$2"; }'


async def has_surviving_data(run: Run, host: HostSpec) -> bool:
    """
    Return whether the host was reinstalled, and has data of this cluster's etcd. Requires its facts.

    The data is recognized by the CA's signature, because every Namespace has a ConfigMap with its certificate.
    """
    if not (host.has(Role.ETCD) and was_reinstalled(run, host)):
        return False
    *_, signature, _, _ = (run.home.pki / "ca.crt").read_text().partition("-----END")[0].split("\n")
    database = f"{bind_mounts(host).get(_DATA, _DATA)}/member/snap/db"
    return (await run.transport(host).run(["grep", "-qsFe", signature, database])).exit_code == 0


async def with_surviving_data(run: Run) -> list[HostSpec]:
    members = run.spec.with_role(Role.ETCD)
    found = await for_each(members, lambda host: has_surviving_data(run, host))
    return [host for host in members if found[host.name]]


async def mount_surviving_data(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Mount it if it is in `data_directories`. The roles refuse a directory that is not empty."""
    for host in hosts:
        run.progress.line("keep etcd's data from before the reinstallation", host.name)
        if source := bind_mounts(host).get(_DATA):
            await run_checked(run.transport(host), ["sh", "-c", _BIND, "sh", source, _DATA], "mount its data")
