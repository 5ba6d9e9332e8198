"""What a maintenance window needs: nodes that stop their Pods before a reboot, and its ConfigMap."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from msgspec.structs import replace

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient, get_or_none
from cluster.maintenance.decide import with_missing_fixes
from cluster.maintenance.permission import NAME, NAMESPACE
from cluster.maintenance.records import PROGRESS, WINDOW, encode, progress_in
from inventory.model import ClusterSpec, Role
from inventory.service_options.kubelet import SHUTDOWN_PERIOD
from inventory.settings_model import MaintenanceWindow
from provisioner.errors import InventoryError


def config_map(window: MaintenanceWindow | None) -> dict[str, Any]:
    data = {WINDOW: encode(asdict(window))} if window else {}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": NAMESPACE}, "data": data}


def require_graceful_reboots(spec: ClusterSpec) -> None:
    """Raise InventoryError if a reboot in the inventory's window would kill Pods."""
    if spec.settings.maintenance_window is None:
        return
    node, *others = spec.with_role(Role.NODE)
    if not others and node.settings.kubelet.get(SHUTDOWN_PERIOD) == "0s":
        raise InventoryError(
            f"a maintenance window would kill the Pods of {node.name}",
            why="the only node is not drained, and its kubelet does not stop Pods before a shutdown",
            next_step=f"Set `kubelet.{SHUTDOWN_PERIOD}` in the inventory, for example to 60s.",
        )


async def record_command(client: ApiClient, missing_fixes: Mapping[str, str], *, is_complete: bool) -> None:
    """Bring the window's warnings up to date after `provision os-update`, which may have done what it left undone."""
    if stored := await get_or_none(client, CONFIG_MAPS, NAME, NAMESPACE):
        progress = with_missing_fixes(progress_in(stored), missing_fixes)
        progress = replace(progress, left_undone=()) if is_complete else progress
        if progress != progress_in(stored) and not progress.is_active:
            data = {PROGRESS: encode(progress)}
            change = {"metadata": {"resourceVersion": stored["metadata"]["resourceVersion"]}, "data": data}
            await client.patch(CONFIG_MAPS, NAME, change, namespace=NAMESPACE)
