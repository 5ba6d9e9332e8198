"""What a maintenance window needs: a release that has it, and its ConfigMap."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from msgspec.structs import replace

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient, get_or_none
from cluster.maintenance.decide import with_missing_fixes
from cluster.maintenance.permission import NAME, NAMESPACE
from cluster.maintenance.records import PROGRESS, WINDOW, encode, progress_in
from inventory.model import Role
from inventory.service_options.kubelet import SHUTDOWN_PERIOD
from inventory.settings_model import MaintenanceWindow
from provisioner.bundle.features import ReleaseFeature
from provisioner.errors import InventoryError
from provisioner.phases.settings.variables import missing_features
from provisioner.run import Run


def config_map(window: MaintenanceWindow | None) -> dict[str, Any]:
    data = {WINDOW: encode(asdict(window))} if window else {}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": NAMESPACE}, "data": data}


def require_window_support(run: Run, release: str) -> None:
    """Raise InventoryError if this release would ignore the inventory's window, or if a reboot would kill Pods."""
    if run.spec.settings.maintenance_window is None:
        return
    node, *others = run.spec.with_role(Role.NODE)
    if not others and node.settings.kubelet.get(SHUTDOWN_PERIOD) == "0s":
        raise InventoryError(
            f"a maintenance window would kill the Pods of {node.name}",
            why="the only node is not drained, and its kubelet does not stop Pods before a shutdown",
            next_step=f"Set `kubelet.{SHUTDOWN_PERIOD}` in the inventory, for example to 60s.",
        )
    if ReleaseFeature.MAINTENANCE_WINDOW in missing_features(run, release):
        raise InventoryError(
            f"release {release} does not support `maintenance_window`",
            why="its hosts cannot update themselves",
            next_step="Remove the setting, and set it when the cluster runs a newer release.",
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
