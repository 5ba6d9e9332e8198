"""Reads the state of each host's packages, and what the maintenance window is doing."""

import datetime as dt

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import annotations_of
from cluster.maintenance.packages.detect import packages_of
from cluster.maintenance.packages.model import PackageError
from cluster.maintenance.packages.updaters import other_updaters
from cluster.maintenance.permission import NAME, NAMESPACE, STOPPED
from cluster.maintenance.records import is_halted, progress_in, window_in
from cluster.wording import printable
from provisioner.actions.status.model import HostStatus, WindowStatus
from provisioner.transports.base import Transport


async def add_patch_status(status: HostStatus, transport: Transport) -> None:
    try:
        packages = await packages_of(transport)
    except PackageError:  # the host has other tools, which Hanse does not check
        return
    status.other_updaters = await other_updaters(transport)
    try:
        state = await packages.read_state()
    except PackageError as error:
        status.packages_error = printable(f"{error.what}: {error.why}")
        return
    status.patched, status.needs_reboot = printable(state.patched), bool(state.reboot_due)
    status.unfinished_packages = list(map(printable, state.unfinished))
    status.missing_fixes, status.other_updates = list(state.remaining.missing_fixes), state.remaining.other_updates


async def read_window(client: ApiClient, cluster: str, now: dt.datetime) -> WindowStatus:
    """Return the status of a window that the inventory has. Raises ApiError."""
    stored = await get_or_none(client, resources.CONFIG_MAPS, NAME, NAMESPACE)
    if stored is None or (window := window_in(stored)) is None:
        problem = f"No maintenance window opens, because ConfigMap {NAMESPACE}/{NAME} is missing or invalid."
        return WindowStatus(problem=problem, command=f"provision cluster {cluster}")
    progress, is_stopped = progress_in(stored), STOPPED in annotations_of(stored)
    status = WindowStatus(f"{window.next_opening(now):%Y-%m-%dT%H:%M:%SZ}", is_stopped=is_stopped)
    status.ended_jobs = list(map(printable, progress.ended_jobs))
    if progress.is_active and not is_halted(stored):
        status.is_active, status.waiting = True, printable(progress.waiting)
        if progress.turn:
            status.host, status.phase = progress.turn.host, progress.turn.phase.value
    return status
