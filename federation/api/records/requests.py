"""The annotations with which operators and `federate` stop a workload and ask for operations on its data. Pure."""

import hashlib
from typing import NamedTuple

from msgspec.structs import replace

from cluster.machinery.objects import Key, Object
from federation.api.records.operation import Type
from federation.api.records.state import DataState, Part
from federation.api.resources import DATA_OPERATIONS

STOPPED_IN = "federation.hanse.io/stopped-in"
"""On a workload: the clusters in which it runs no Pods, separated by commas, or `*`."""
DATA_IN = "federation.hanse.io/data-in"
"""On a BackupSchedule: `CLUSTER` or `CLUSTER/TEXT`. Each value creates a DataOperation of the type Declare, once."""
RESTORE_IN = "federation.hanse.io/restore-in"
"""The same for the type Restore."""
AUTOMATIC = "federation.hanse.io/automatic"
"""Label of the operations that the federation created for a loss or an annotation."""
_REMEMBERED = 1000
_MAX_LENGTH = 1024


class Request(NamedTuple):
    """A DataOperation that has to be created."""

    schedule: Key
    name: str
    type: Type
    replaces: str
    cluster: str = ""
    group: tuple[Part, ...] = ()

    @property
    def manifest(self) -> Object:
        spec: Object = {"type": self.type.value, "schedule": self.schedule.name, "replaces": [self.replaces]}
        spec |= {"to": self.cluster} if self.cluster else {}
        spec |= {"group": [part.as_json() for part in self.group]} if self.group else {}
        metadata = {"name": self.name, "namespace": self.schedule.namespace, "labels": {AUTOMATIC: "true"}}
        head = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind}
        return {**head, "metadata": metadata, "spec": spec}


def annotation(template: Object, key: str) -> str:
    return str((template["metadata"].get("annotations") or {}).get(key) or "")


def without_requests(state: DataState, schedule: Object) -> DataState:
    """Treat the annotations of a new schedule as handled. They come from an exported manifest."""
    for key in (DATA_IN, RESTORE_IN):
        state = _remembering(state, key, annotation(schedule, key))
    return state


def with_requests(state: DataState, key: Key, schedule: Object) -> tuple[DataState, list[Request]]:
    """Return a request for each value that an annotation has never had, and the state that remembers it."""
    state = _remembering(_remembering(state, DATA_IN, state.data_in), RESTORE_IN, state.restore_in)
    requests = []
    for name, field, kind in ((DATA_IN, "data_in", Type.DECLARE), (RESTORE_IN, "restore_in", Type.RESTORE)):
        value = annotation(schedule, name)[:_MAX_LENGTH]
        if value and _digest(name, value) not in state.handled:
            cluster = value.partition("/")[0]
            state, request = requested(_remembering(state, name, value), key, kind, cluster or value)
            requests.append(request)
        state = replace(state, **{field: value})
    return replace(state, message=""), requests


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
