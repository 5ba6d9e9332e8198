"""How the status of a ProtectedApplication stores the state of each of its namespaces. Pure."""

import logging
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import msgspec

from cluster.machinery.objects import Key, Object, key_of
from federation.api.records.placed_data import PlacedData, data_in
from federation.api.records.state import DataState

log = logging.getLogger(__name__)

_FACTS = frozenset(
    {
        *("cluster", "origin", "serial", "generation", "isNew", "takesOver", "replaces", "isIncomplete", "proof"),
        *("operation", "restored", "staleClaims", "unmerged", "deleted", "claimOwners", "spawnedClaims", "replicas"),
        *("backup", "backupTime", "backupSeen", "repository", "images", "imageChanges", "imagesSince"),
        *("foundClaims", "podOwners", "operated", "dataIn", "restoreIn", "handled"),
    }
)
"""The fields of DataState that record the past, or that a failover needs when their member can no longer be read."""


class StoredPart(NamedTuple):
    """An entry of `status.parts`."""

    home: Key
    """The ProtectedApplication that has it."""
    state: DataState
    since: str = ""
    handovers: int = 0

    def as_json(self, schedule: Key) -> Object:
        return {
            "namespace": schedule.namespace,
            "schedule": schedule.name,
            "since": self.since,
            "handovers": self.handovers,
            **facts_and_readings(self.state.as_json()),
        }


def facts_and_readings(state: Object) -> Object:
    """Divide the fields of a DataState as an entry stores them."""
    return {
        "facts": {name: value for name, value in state.items() if name in _FACTS},
        "readings": {name: value for name, value in state.items() if name not in _FACTS},
    }


def parts_in(application: Object) -> Iterator[tuple[Key, StoredPart]]:
    """Yield the entries by their BackupSchedule. Invalid readings are left out, because they are made again."""
    home = key_of(application)
    for entry in (application.get("status") or {}).get("parts") or ():
        key, facts = Key(entry["namespace"], entry["schedule"]), entry.get("facts") or {}
        for fields in ({**(entry.get("readings") or {}), **facts}, facts):
            try:
                state = msgspec.convert(fields, DataState)
            except msgspec.ValidationError as error:
                log.warning("ProtectedApplication %s has an invalid state of %s: %s", home, key, error)
            else:
                yield key, StoredPart(home, state, entry.get("since", ""), entry.get("handovers", 0))
                break


def current_part(candidates: Iterable[StoredPart], placed: PlacedData) -> StoredPart | None:
    """
    Return the entry that counts for a BackupSchedule, if any.

    An entry of an earlier schedule with the same name does not count, nor does one that the Placement has overtaken.
    """
    valid = (each for each in candidates if each.since == placed.since and each.state.generation >= placed.generation)
    return max(valid, key=lambda each: each.handovers, default=None)


def first_state(placement: Object) -> DataState:
    """Return the state of a BackupSchedule for which no entry counts."""
    return msgspec.convert(placement["spec"]["data"], DataState)


def states_of(placements: Iterable[Object], applications: Iterable[Object]) -> dict[Key, DataState]:
    """Return the state of each BackupSchedule among the Placements that a policy names in `failover.data`."""
    entries: dict[Key, list[StoredPart]] = {}
    for key, part in (entry for application in applications for entry in parts_in(application)):
        entries.setdefault(key, []).append(part)
    states = {}
    for placement in placements:
        if (placed := data_in(placement)) is not None:
            key = Key(placement["spec"]["template"]["namespace"], placement["spec"]["template"]["name"])
            counted = current_part(entries.get(key, ()), placed)
            states[key] = counted.state if counted else first_state(placement)
    return states


def state_of(placement: Object | None, application: Callable[[Key], Object | None]) -> DataState | None:
    """Return the state for one Placement, if it has `spec.data`. `application` returns a ProtectedApplication."""
    if placement is None or (placed := data_in(placement)) is None:
        return None
    stored = application(key) if (key := placed.application_key) else None
    return next(iter(states_of([placement], filter(None, [stored])).values()))


def has_new_spec(application: Object) -> bool:
    """Return whether the object has a spec that the federation has not written to its namespaces' objects yet."""
    observed = (application.get("status") or {}).get("observedGeneration")
    return bool(application.get("spec")) and observed != application["metadata"]["generation"]


def spec_error(application: Object) -> str:
    """Return why the federation cannot keep the namespaces' objects equal to the spec."""
    return str((application.get("status") or {}).get("specError", "")) if application.get("spec") else ""
