"""The annotations with which operators and `federate` stop a workload and ask for operations on its data. Pure."""

import hashlib

from msgspec.structs import replace

from cluster.earlier_releases import for_releases_until
from cluster.machinery.objects import Object
from federation.failover.records.operation import Type
from federation.failover.records.state import DataState, Part, Request

STOPPED_IN = "federation.hanse.io/stopped-in"
"""On a workload: the clusters in which it runs no Pods, separated by commas, or `*`."""
DATA_IN = "federation.hanse.io/data-in"
"""On a BackupSchedule: `CLUSTER` or `CLUSTER/TEXT`. Each value creates a DataOperation of the type Declare, once."""
RESTORE_IN = "federation.hanse.io/restore-in"
"""The same for the type Restore."""
MOVING = for_releases_until("0.2.0")("federation.hanse.io/moving")
"""On a BackupSchedule: the ID of an earlier release's unfinished move, during which no restore begins."""
_REMEMBERED = 1000
_MAX_LENGTH = 1024


@for_releases_until("0.2.0")
def with_restore_as_request(state: DataState, schedule: Object) -> DataState:
    """Turn a requested restore that no operation has ordered into the request for one."""
    if state.restore is None or not state.restore.requested or state.operation is not None:
        return state
    return requested(state, schedule, Type.RESTORE, state.restore.cluster)


def annotation(template: Object, key: str) -> str:
    return str((template["metadata"].get("annotations") or {}).get(key) or "")


def without_requests(state: DataState, schedule: Object) -> DataState:
    """Treat the annotations of a new schedule as handled. They come from an exported manifest."""
    for key in (DATA_IN, RESTORE_IN, MOVING):
        state = _remembering(state, key, annotation(schedule, key))
    return state


def with_requests(state: DataState, schedule: Object) -> DataState:
    """Turn a value that an annotation has never had into a request."""
    state = _remembering(_remembering(state, DATA_IN, state.data_in), RESTORE_IN, state.restore_in)
    moving = annotation(schedule, MOVING)[:_MAX_LENGTH]
    if moving != state.moving:
        is_new = _digest(MOVING, moving) not in state.handled
        state = replace(_remembering(state, MOVING, moving), moving=moving if is_new else "")
    for key, field, kind in ((DATA_IN, "data_in", Type.DECLARE), (RESTORE_IN, "restore_in", Type.RESTORE)):
        value = annotation(schedule, key)[:_MAX_LENGTH]
        if value and _digest(key, value) not in state.handled:
            if state.request is not None:
                continue
            cluster, _, text = value.partition("/")
            is_hand_over = kind == Type.DECLARE and bool(text) and text == state.moving
            state = requested(_remembering(state, key, value), schedule, kind, cluster or value, force=is_hand_over)
        state = replace(state, **{field: value})
    return state


def requested(
    state: DataState,
    schedule: Object,
    kind: Type,
    cluster: str = "",
    *,
    force: bool = False,
    group: tuple[Part, ...] = (),
) -> DataState:
    prefix = schedule["metadata"]["name"][:200].rstrip(".-")
    name = f"{prefix}-{kind.lower()}-{_digest(state.origin, str(state.serial))[:8]}"
    return replace(
        state, serial=state.serial + 1, request=Request(name, kind.value, state.origin, cluster[:253], force, group)
    )


def _remembering(state: DataState, key: str, value: str) -> DataState:
    """The first values are kept too, because they are the likeliest to be in a manifest."""
    if not value or (digest := _digest(key, value)) in state.handled:
        return state
    half = _REMEMBERED // 2
    return replace(state, handled=(*state.handled[:half], *state.handled[half:][1 - half :], digest))


def _digest(key: str, value: str) -> str:
    return hashlib.sha256(f"{key}={value[:_MAX_LENGTH]}".encode()).hexdigest()[:12]
