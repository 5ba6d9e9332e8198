"""
Keeps an apply from changing what belongs to the member, although the template has it or had it. Pure.

A program may overwrite a key that a chart gives an initial value. If such keys travel with the application's data, the
key is left to the program until its value in the template changes to one that is not empty.
"""

import hashlib
from collections.abc import Callable, Iterable

import msgspec

from cluster.data.applications.carrying.table import CLAIM_RECORDS
from cluster.data.applications.changes.saved_objects import SavedObjects
from cluster.data.applications.writers import (
    KeyPath,
    entries_of,
    is_federation,
    is_person,
    keys_of,
    keys_written_by,
    manager_of,
    remove_keys,
    value_of,
)
from cluster.data.kinds import KEYED_KINDS, kind_of
from cluster.machinery.objects import Object, annotations_of, copy_object, name_of
from federation.member_copies.copies import owns

LEFT_KEYS = "federation.hanse.io/left-to-program"
"""Annotation: for each key that is left to a program, a digest of its value in the template."""


def programs_of(rendered: Object, schedules: Iterable[Object]) -> Callable[[str], bool] | None:
    """Return which field managers keep their keys, or None if the object's keys do not travel with any data."""
    if kind_of(rendered) not in KEYED_KINDS:
        return None
    for saved in (SavedObjects.of(schedule["spec"]) for schedule in schedules):
        if saved.covers(rendered):
            is_named = f"{kind_of(rendered)}/{name_of(rendered)}" in saved.entries
            return lambda manager: not is_person(manager) or (is_named and manager != "kubectl-edit")
    return None


def without_program_keys(wanted: Object, live: Object, is_program: Callable[[str], bool] | None) -> Object:
    """Return the object to apply. It applies only to this version of `live`, because the program keeps writing."""
    if is_program is None or not entries_of(live):
        return wanted
    try:
        before = msgspec.json.decode(annotations_of(live).get(LEFT_KEYS, "{}"), type=dict[str, str])
    except msgspec.DecodeError:
        before = {}
    deleted = (key for key in (tuple(name.split(" ")) for name in before) if key[:-1] == ("data",))
    left: dict[KeyPath, str] = {}
    for key in {*keys_written_by(live, is_program), *(key for key in deleted if value_of(live, key) is None)}:
        if (value := value_of(wanted, key)) is not None:
            digest = hashlib.sha256(f"{live['metadata']['uid']}{value}".encode()).hexdigest()[:16]
            left |= {key: digest} if before.get(" ".join(key), digest) == digest else {}
    written = (key for entry in entries_of(live) if _is_programs(entry, is_program) for key in keys_of(entry))
    left |= {key: "" for key in written if key[0] == "data" and value_of(wanted, key) == ""}
    result = copy_object(wanted)
    remove_keys(result, left)
    result["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"]
    if left:
        text = msgspec.json.encode({" ".join(key): digest for key, digest in left.items()}, order="sorted").decode()
        result["metadata"].setdefault("annotations", {})[LEFT_KEYS] = text
    return result


def _is_programs(entry: Object, is_program: Callable[[str], bool]) -> bool:
    return not is_federation(manager_of(entry)) and is_program(manager_of(entry))


def owned_records(claim: Object) -> dict[str, str]:
    """Return the member's annotations that a template has brought. An apply without them would remove them."""
    annotations = annotations_of(claim)
    return {
        key: annotations[key]
        for key in CLAIM_RECORDS
        if owns(claim, ("metadata", "annotations", key)) and key in annotations
    }
