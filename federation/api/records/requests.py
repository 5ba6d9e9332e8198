"""The annotations with which operators and `federate` stop a workload and ask for operations on its data. Pure."""

import hashlib
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.earlier_releases import for_releases_until
from cluster.machinery.objects import Key, Object
from federation.api.records.operation import Type
from federation.api.records.state import DataState, Part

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


class Request(NamedTuple):
    """A DataOperation that has to be created."""

    schedule: Key
    name: str
    type: Type
    replaces: str
    cluster: str = ""
    force: bool = False
    group: tuple[Part, ...] = ()


@for_releases_until("0.5.0")
def stored_requests(schedule: Key, data: Object) -> list[Request]:
    """
    Return what an earlier release's `spec.data` still asks for. A failover that is needed is requested again anyway.

    Hanse 0.2.0 ordered the restore that an annotation had asked for without an operation.
    """
    if (asked := data.get("request")) and asked["type"] != Type.FAILOVER:
        fields = asked["name"], Type(asked["type"]), asked["replaces"], asked.get("cluster", "")
        return [Request(schedule, *fields, force=asked.get("force", False))]
    if (restore := data.get("restore") or {}).get("requested") and "serial" in data and "operation" not in data:
        return [requested(msgspec.convert(data, DataState), schedule, Type.RESTORE, restore["cluster"])[1]]
    return []


def annotation(template: Object, key: str) -> str:
    return str((template["metadata"].get("annotations") or {}).get(key) or "")


def without_requests(state: DataState, schedule: Object) -> DataState:
    """Treat the annotations of a new schedule as handled. They come from an exported manifest."""
    for key in (DATA_IN, RESTORE_IN, MOVING):
        state = _remembering(state, key, annotation(schedule, key))
    return state


def with_requests(state: DataState, key: Key, schedule: Object) -> tuple[DataState, list[Request]]:
    """Return a request for each value that an annotation has never had, and the state that remembers it."""
    state = _remembering(_remembering(state, DATA_IN, state.data_in), RESTORE_IN, state.restore_in)
    moving, requests = annotation(schedule, MOVING)[:_MAX_LENGTH], []
    if moving != state.moving:
        is_new = _digest(MOVING, moving) not in state.handled
        state = replace(_remembering(state, MOVING, moving), moving=moving if is_new else "")
    for name, field, kind in ((DATA_IN, "data_in", Type.DECLARE), (RESTORE_IN, "restore_in", Type.RESTORE)):
        value = annotation(schedule, name)[:_MAX_LENGTH]
        if value and _digest(name, value) not in state.handled:
            cluster, _, text = value.partition("/")
            state, request = requested(_remembering(state, name, value), key, kind, cluster or value)
            requests.append(request._replace(force=kind == Type.DECLARE and bool(text) and text == state.moving))
        state = replace(state, **{field: value})
    return replace(state, message=state.why_paused), requests


def requested(
    state: DataState, schedule: Key, kind: Type, cluster: str = "", *, group: tuple[Part, ...] = ()
) -> tuple[DataState, Request]:
    """Return the state that counts the request, and the request. Until that state is stored, it has the same name."""
    name = f"{schedule.name[:200].rstrip('.-')}-{kind.lower()}-{_digest(state.origin, f'{state.serial}{cluster}')[:8]}"
    request = Request(schedule, name, kind, state.origin, cluster[:253], group=group)
    return replace(state, serial=state.serial + 1), request


def _remembering(state: DataState, key: str, value: str) -> DataState:
    """The first values are kept too, because they are the likeliest to be in a manifest."""
    if not value or (digest := _digest(key, value)) in state.handled:
        return state
    half = _REMEMBERED // 2
    return replace(state, handled=(*state.handled[:half], *state.handled[half:][1 - half :], digest))


def _digest(key: str, value: str) -> str:
    return hashlib.sha256(f"{key}={value[:_MAX_LENGTH]}".encode()).hexdigest()[:12]
