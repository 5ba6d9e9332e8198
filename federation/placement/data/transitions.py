"""
Decides which cluster has an application's current data, and when to restore it in another. Pure.

The data changes its cluster only after a complete restore or by an operator's declaration. See
federation/decisions/0032-failover-with-data.md.
"""

import datetime as dt
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.machinery.timestamps import format_time, parse_time
from federation.placement.data.claims import missing_claims
from federation.placement.data.operation import Operation
from federation.placement.data.requests import DATA_IN, RESTORE_IN, paused_message, requested_cluster
from federation.placement.data.state import DataState, Holder, Restore, Restored, RestoreReport

COMPLETED, NO_BACKUP = "Completed", "NoBackup"
"""A phase and a reason of a VolumeRestore."""
_DECLARE = f"set the annotation {DATA_IN} of the BackupSchedule to the cluster that has the current data"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataInput:
    now: dt.datetime
    candidates: Sequence[str]
    """The clusters that can take the application now, the best first."""
    selected: Collection[str]
    """The clusters that the policy selects, in any condition."""
    healthy: Collection[str]
    lost: Collection[str]
    """Clusters that have left, or have been unreachable or without nodes for longer than is tolerated."""
    with_claims: Collection[str]
    """The clusters to which the application's workloads with claims are assigned."""
    required: frozenset[str]
    reports: Mapping[str, RestoreReport]
    max_age_seconds: int | None
    data_in: str
    restore_in: str
    moving: str = ""
    operations: Sequence[Operation] = ()


def next_state(before: DataState | None, inputs: DataInput) -> DataState:
    # Annotations that a new schedule already has come from an exported manifest, and are no requests.
    state = replace(before or DataState(data_in=inputs.data_in, restore_in=inputs.restore_in), message="")
    holding = [operation for operation in inputs.operations if operation.status.order.schedules]
    held = state.operation
    if own := next((op for op in holding if held and op.uid == held.uid), next(iter(holding), None)):
        held = held if held and held.uid == own.uid else Holder(own.key.name, own.uid)
        if (switch := own.status.order.switch) and switch.number > held.switches:
            state, held = _declared(state, switch.cluster, inputs.now), replace(held, switches=switch.number)
        return replace(state, operation=held, restore=None)
    state = _with_requests(replace(state, operation=None), inputs)
    if not state.cluster:
        return _first_cluster(state, inputs)
    restore = state.restore
    if restore is not None and state.cluster in inputs.healthy and not restore.requested:
        return replace(state, restore=None)  # nothing has run elsewhere, so its data is still the newest
    if restore is not None and restore.cluster in inputs.selected and restore.cluster not in inputs.lost:
        return _continued(state, restore, inputs)
    if inputs.moving:
        return replace(state, restore=None, message=paused_message(inputs.moving))
    if state.cluster not in inputs.lost:
        return replace(state, restore=None)
    target = next((name for name in inputs.candidates if name != state.cluster), None)
    if target is None:
        return replace(state, restore=None, message=f"{state.cluster} is lost, and no other cluster can take the data")
    return _attempt(state, Restore(target, "", restore.since if restore else format_time(inputs.now)), inputs.now)


def recovered(state: DataState, running: Collection[str], held: Collection[str], now: dt.datetime) -> DataState:
    """Correct the state of a restored store. `running` has the clusters with the schedule; `held` were surveyed."""
    others = set(running) - {state.cluster}
    if not others and state.cluster not in held:
        return replace(state, restore=None)
    if len(running) == 1:
        return _declared(state, min(running), now)
    return replace(state, cluster="", restore=None, restored=None)


def _with_requests(state: DataState, inputs: DataInput) -> DataState:
    """Handle each new value once. One that waited for its cluster could take effect days later."""
    if inputs.data_in != state.data_in:
        state, cluster = replace(state, data_in=inputs.data_in, rejected=""), requested_cluster(inputs.data_in)
        if cluster and cluster == state.cluster and cluster not in inputs.healthy:
            state = replace(state, restore=None)  # a new origin would hide its backups
        elif cluster in inputs.selected:
            state = _declared(state, cluster, inputs.now)
        elif inputs.data_in:
            state = replace(state, rejected=f"{DATA_IN} had no effect: the policy selects no cluster {cluster!r}")
    if inputs.restore_in != state.restore_in:
        state, cluster = replace(state, restore_in=inputs.restore_in, rejected=""), requested_cluster(inputs.restore_in)
        if cluster and inputs.moving:
            state = replace(state, rejected=f"{RESTORE_IN} had no effect: a move had not finished")
        elif cluster in inputs.candidates and state.cluster not in ("", cluster):
            state = _attempt(state, Restore(cluster, "", format_time(inputs.now), requested=True), inputs.now)
        elif inputs.restore_in:
            state = replace(state, rejected=f"{RESTORE_IN} had no effect: {cluster!r} is not an available standby")
        elif state.restore is not None and state.restore.requested:
            state = replace(state, restore=None)
    return state


def _first_cluster(state: DataState, inputs: DataInput) -> DataState:
    if state.origin:
        return replace(state, message=f"the federation's restored store does not show where the data is; {_DECLARE}")
    if len(inputs.with_claims) > 1:
        names = ", ".join(sorted(inputs.with_claims))
        return replace(state, message=f"its workloads have claims in {names}; move them into one cluster first")
    if cluster := next(iter(inputs.with_claims or inputs.candidates), ""):
        return _declared(state, cluster, inputs.now)
    return replace(state, message="no cluster can take the application")


def _continued(state: DataState, restore: Restore, inputs: DataInput) -> DataState:
    report = inputs.reports.get(restore.cluster)
    if report is None or report.origin != restore.origin or restore.cluster not in inputs.healthy:
        return state
    if report.reason == NO_BACKUP and not restore.backup and state.restored is not None:
        # The cluster was lost before its first backup. Later backups of its predecessor have abandoned writes.
        return _attempt(state, replace(restore, backup=state.restored.backup), inputs.now)
    if report.phase != COMPLETED or (backup := report.backup) is None:
        return state
    if missing := missing_claims(inputs.required, backup.claims):
        return replace(state, message=f"backup {backup.name} lacks these claims: {missing}")
    age = max(0, int((parse_time(restore.since) - parse_time(backup.time)).total_seconds()))
    if inputs.max_age_seconds is not None and age > inputs.max_age_seconds:
        return replace(state, message=f"backup {backup.name} was {age} seconds old, which exceeds maxAgeSeconds")
    restored = Restored(backup.name, backup.time, age, state.cluster, format_time(inputs.now), report.previous_data)
    return replace(state, cluster=restore.cluster, origin=restore.origin, restore=None, restored=restored)


def _attempt(state: DataState, restore: Restore, now: dt.datetime) -> DataState:
    restore = replace(restore, origin=_new_origin(state, restore.cluster, now))
    return replace(state, serial=state.serial + 1, restore=restore)


def _declared(state: DataState, cluster: str, now: dt.datetime) -> DataState:
    origin = _new_origin(state, cluster, now)
    return replace(state, cluster=cluster, origin=origin, serial=state.serial + 1, restore=None, restored=None)


def _new_origin(state: DataState, cluster: str, now: dt.datetime) -> str:
    """The time keeps it unique when a schedule is recreated or the store is restored."""
    return f"{cluster[:32]}-{state.serial + 1}-{now:%Y%m%d%H%M%S}"
