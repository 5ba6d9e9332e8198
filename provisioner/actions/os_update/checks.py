"""The checks of `provision os-update` between two hosts. They are those of the maintenance window."""

from collections.abc import Callable, Collection, Mapping

from cluster.api.resources import NODES
from cluster.client.rest import ApiClient
from cluster.machinery.objects import name_of
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.health import IGNORED, READY_SECONDS, STABLE_SECONDS, Fault, node_faults
from cluster.maintenance.workloads import read_application_faults
from cluster.waiting import Wait
from provisioner.errors import ProvisionError

SETTLE_SECONDS = 60.0
"""How long an application may take to become ready before the first change."""
_POLL_SECONDS = 2.0


class ClusterChecks:
    """
    Waits until the Nodes and the applications are as ready as they were at the start.

    Unlike the window, it does not wait for what was broken before, because a person reads the warning about that.
    """

    def __init__(
        self, client: ApiClient, report: Callable[[str], None], *, is_resumed: bool, unreachable: Collection[str] = ()
    ) -> None:
        """
        Args:
            is_resumed: Whether a run was interrupted. What is not ready may still be starting, and gets the whole time.
            unreachable: The hosts that count as not ready. If one has just failed, the API shows that only later.
        """
        self._client, self._report = client, report
        self._unreachable = unreachable
        self._settle_seconds = READY_SECONDS if is_resumed else SETTLE_SECONDS
        self._missing_before: Mapping[str, int] | None = None
        self._reported = ""

    async def wait_until_ready(self, after: str = "") -> None:
        """`after` names the hosts that have changed. Raises ProvisionError."""
        if self._missing_before is None:
            faults = await Wait(self._settle_seconds, _POLL_SECONDS).last_obstacle(self._new_faults)
            self._missing_before = {fault.subject: fault.missing for fault in faults if fault.missing}
            for fault in faults:
                self._report(f"warning: {fault}, and the update does not wait for it")
        limit, stable = Wait(READY_SECONDS, _POLL_SECONDS), Wait(STABLE_SECONDS if after else 0, _POLL_SECONDS)
        while (faults := await self._new_faults()) or await stable.pause():
            if faults and not await limit.pause():
                raise ProvisionError(
                    f"the cluster is not ready {READY_SECONDS / 60:g} minutes after the update of {after or 'a host'}",
                    why="; ".join(map(str, faults[:5])),
                    next_step="Repair that, and hold back any package that caused it. To ignore a workload, annotate "
                    f"it with {IGNORED}=true. Then run again.",
                )
            stable = Wait(STABLE_SECONDS, _POLL_SECONDS) if faults else stable

    async def _new_faults(self) -> list[Fault]:
        try:
            nodes = (await self._client.list(NODES))["items"]
            absent = (Fault(f"Node {name}", "is unreachable") for name in self._unreachable)
            present = (node for node in nodes if name_of(node) not in self._unreachable)
            faults = [*absent, *node_faults(present, {}), *await read_application_faults(self._client)]
        except ApiError as error:
            return [Fault("the API", f"does not answer: {error}", missing=0)]
        before = self._missing_before or {}
        faults = [fault for fault in faults if fault.missing > before.get(fault.subject, 0)]
        if faults and faults[0].subject != self._reported:
            self._reported = faults[0].subject
            self._report(f"waiting, because {faults[0]}")
        return faults
