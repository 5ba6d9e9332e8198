"""Choose a reachable master as the bastion for cloud hosts without a public address."""

import dataclasses
import socket
from collections.abc import Callable, Collection

from inventory.model import ClusterSpec, HostSpec

CONNECT_TIMEOUT = 3.0  # seconds per master


def with_reachable_bastion(
    spec: ClusterSpec, avoid: Collection[str] = (), *, answers: Callable[[HostSpec], bool] | None = None
) -> ClusterSpec:
    """
    Return the spec with another bastion if the current one is unreachable or in `avoid`.

    Args:
        spec: Any cluster. Clusters outside a cloud are returned unchanged.
        avoid: Names of masters that are about to be removed.
        answers: Checks whether a master accepts connections.
    """
    candidates = [host for host in spec.masters if host.ssh.address and host.name not in avoid]
    if not spec.provider.is_cloud or not candidates or not any(host.ssh.bastion for host in spec.hosts):
        return spec
    named = {host.ssh.hop.address for host in spec.hosts if host.ssh.hop}
    candidates.sort(key=lambda host: host.ssh.address not in named)
    reachable = next(filter(answers or _accepts_connections, candidates), None)
    if reachable is None or named == {reachable.ssh.address}:
        return spec
    bastion = f"{reachable.ssh.user}@{reachable.ssh.address}:{reachable.ssh.port}"
    return dataclasses.replace(
        spec,
        hosts=tuple(
            dataclasses.replace(host, ssh=dataclasses.replace(host.ssh, bastion=bastion)) if host.ssh.bastion else host
            for host in spec.hosts
        ),
    )


def _accepts_connections(host: HostSpec) -> bool:
    try:
        socket.create_connection((host.reached_at, host.ssh.port), CONNECT_TIMEOUT).close()
    except OSError:
        return False
    return True
