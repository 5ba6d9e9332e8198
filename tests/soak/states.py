"""Reads the state of an application's data with kubectl, from a federation of this release or an earlier one."""

from federation.api.records.application import states_of
from federation.api.records.current_copies import with_current_copy


def data_states(federation, *scope):
    """Return the state of each BackupSchedule. `scope` is kubectl's option for one namespace or for all."""
    placements = federation.get("placements", *scope)["items"]
    has_objects = any("application" in each["spec"].get("data", ()) for each in placements)
    return states_of(placements, federation.get("protectedapplications", "-A")["items"] if has_objects else ())


def data_in(federation, namespace):
    """Return the state of a namespace's application as JSON, with the time of its last confirmed copy, or {}."""
    states, clusters = data_states(federation, "-n", namespace), federation.get("clusters")["items"]
    return next((with_current_copy(state, clusters).as_json() for state in states.values()), {})
