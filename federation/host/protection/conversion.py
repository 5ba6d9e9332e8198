"""Converts claims with `provision nodes move-volume`, which needs the state of the member's cluster on this machine."""

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import NAMESPACES
from cluster.api.storage.classes import INSTANT_CLASS
from cluster.cli_support.operator_files import state_folder
from cluster.client.rest import ApiClient
from cluster.machinery.kubeconfig.client_config import load_kubeconfig
from cluster.machinery.kubeconfig.documents import KubeconfigError
from cluster.machinery.status_errors import ApiError
from federation.errors import FederateError
from federation.host.provisioning import Event, run_provision

_SECONDS = 5


@dataclass(slots=True)
class VolumeMoves:
    """An instance serves one run of the command."""

    members: Mapping[str, ApiClient]
    report: Callable[[str], None]
    _names: dict[str, str] = field(default_factory=dict)
    _plans: dict[str, Event] = field(default_factory=dict)

    async def downtime(self, cluster: str, namespace: str, claim: str) -> str:
        if claim not in self._plans:
            self._plans[claim] = await self._run(cluster, namespace, [claim], "--dry-run")
        changes = (change for action in self._plans[claim].get("actions") or () for change in action["changes"])
        return next((str(change["after"]) for change in changes if change["field"] == "downtime"), "none")

    async def convert(self, cluster: str, namespace: str, claims: Sequence[str]) -> None:
        await self._run(cluster, namespace, claims, "--yes")

    async def _run(self, cluster: str, namespace: str, claims: Sequence[str], option: str) -> Event:
        arguments = [*(f"{namespace}/{claim}" for claim in claims), f"--storage-class={INSTANT_CLASS}"]
        if cluster not in self._names:
            self._names[cluster] = await self._provisioned_name(cluster)
        if not self._names[cluster]:
            command = f"provision nodes move-volume NAME {' '.join(arguments)}"
            why = f"this machine does not manage {cluster}; run `{command}` on the one that does"
            raise FederateError("nothing was converted", why=why, next_step="Then repeat this command.")
        command_line = ["nodes", "move-volume", self._names[cluster], *arguments, option]
        return await asyncio.to_thread(run_provision, command_line, self.report)

    async def _provisioned_name(self, cluster: str) -> str:
        """A member need not have the name of its cluster, and a cluster with its name may be another one."""
        wanted = await _identity(self.members[cluster])
        for path in sorted(state_folder().glob("clusters/*/kubeconfig"), key=lambda path: path.parent.name != cluster):
            with contextlib.suppress(ApiError, TimeoutError, OSError, KubeconfigError):  # it is another cluster
                async with asyncio.timeout(_SECONDS), ApiClient(load_kubeconfig(path)) as client:
                    if await _identity(client) == wanted:
                        return path.parent.name
        return ""


async def _identity(client: ApiClient) -> str:
    return str((await client.get(NAMESPACES, "kube-system"))["metadata"]["uid"])
