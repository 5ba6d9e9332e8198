"""Converts claims with `provision nodes move-volume`, which needs the state of the member's cluster on this machine."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import NAMESPACES
from cluster.api.storage.classes import INSTANT_CLASS
from cluster.cli_support.operator_files import state_folder
from cluster.client.rest import ApiClient
from cluster.machinery.kubeconfig.client_config import load_kubeconfig
from cluster.machinery.kubeconfig.documents import KubeconfigError
from cluster.machinery.status_errors import ApiError
from federation.errors import UnreachableError, WrongInputError
from federation.provisioning import Event, run_provision

_SECONDS = 5


@dataclass(slots=True)
class VolumeMoves:
    """An instance serves one run of the command."""

    members: Mapping[str, ApiClient]
    report: Callable[[str], None]
    _names: dict[str, str] = field(default_factory=dict)
    _plans: dict[tuple[str, ...], Event] = field(default_factory=dict)

    async def downtimes(self, cluster: str, namespace: str, claims: Sequence[str]) -> Mapping[str, str]:
        if (key := (namespace, *claims)) not in self._plans:
            self._plans[key] = await self._run(cluster, namespace, claims, "--dry-run")
        downtimes = dict.fromkeys(claims, "none")
        for action in self._plans[key].get("actions") or ():
            changes = {change["field"]: str(change["after"]) for change in action["changes"]}
            downtimes |= {name: changes.get("downtime", "none") for name in claims if f"{namespace}/{name}" in changes}
        return downtimes

    async def convert(self, cluster: str, namespace: str, claims: Sequence[str]) -> None:
        await self._run(cluster, namespace, claims, "--yes")

    async def _run(self, cluster: str, namespace: str, claims: Sequence[str], option: str) -> Event:
        arguments = [*(f"{namespace}/{claim}" for claim in claims), f"--storage-class={INSTANT_CLASS}"]
        if cluster not in self._names:
            self._names[cluster] = await self._provisioned_name(cluster)
        if not self._names[cluster]:
            command = f"provision nodes move-volume NAME {' '.join(arguments)}"
            why = f"this machine does not manage {cluster}; run `{command}` on the one that does"
            raise WrongInputError("nothing was converted", why=why, next_step="Then repeat this command.")
        command_line = ["nodes", "move-volume", self._names[cluster], *arguments, option]
        return await asyncio.to_thread(run_provision, command_line, self.report)

    async def _provisioned_name(self, cluster: str) -> str:
        """A member need not have the name of its cluster, and a cluster with its name may be another one."""
        wanted, is_namesake_silent = await _identity(self.members[cluster]), False
        for path in sorted(state_folder().glob("clusters/*/kubeconfig"), key=lambda path: path.parent.name != cluster):
            try:
                async with asyncio.timeout(_SECONDS), ApiClient(load_kubeconfig(path)) as client:
                    if await _identity(client) == wanted:
                        return path.parent.name
            except (ApiError, TimeoutError, OSError, KubeconfigError) as error:  # usually, it is another cluster
                is_namesake_silent |= path.parent.name == cluster and isinstance(error, TimeoutError)
        if is_namesake_silent:
            why = f"this machine's cluster {cluster} has not answered within {_SECONDS} s"
            raise UnreachableError("nothing was converted", why=why, next_step="Run the command again.")
        return ""


async def _identity(client: ApiClient) -> str:
    return str((await client.get(NAMESPACES, "kube-system"))["metadata"]["uid"])
