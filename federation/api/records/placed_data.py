"""The part of an application's state that its members need, in the Placement of its BackupSchedule. Pure."""

import msgspec

from cluster.machinery.objects import Key, Object
from federation.api.records.state import DataState, Restore
from federation.api.stored import Stored


class PlacedData(Stored, frozen=True):
    """
    `spec.data` of a BackupSchedule's Placement. A field that DataState also has is a copy of that one.

    A state that no ProtectedApplication has begins with it.
    """

    since: str = ""
    """When a policy began to name the schedule. It tells the state from that of an earlier schedule with this name."""
    application: str = ""
    """NAMESPACE/NAME of the ProtectedApplication that has the state."""
    returns: tuple[str, ...] = ()
    # For the member's BackupSchedule or VolumeRestore.
    cluster: str = ""
    origin: str = ""
    generation: int = 0
    replaces: str | None = None
    claims: tuple[str, ...] = ()
    final_backup: str = ""
    restore: Restore | None = None
    # For the member's fence.
    found_claims: tuple[str, ...] = ()
    has_only_own_claims: bool = False
    pod_owners: tuple[str, ...] = ()
    # Without these, a state that begins with this record could start the application on the wrong claims.
    is_new: bool = False
    takes_over: bool = False
    is_incomplete: bool = False
    data_in: str = ""
    restore_in: str = ""

    @property
    def application_key(self) -> Key | None:
        return Key(*self.application.split("/", 1)) if "/" in self.application else None


_COPIED = tuple(name for name in PlacedData.__struct_fields__ if name in DataState.__struct_fields__)


def placed_data(state: DataState, since: str, application: Key) -> PlacedData:
    return PlacedData(since, str(application), state.returns, **{name: getattr(state, name) for name in _COPIED})


def data_in(placement: Object | None) -> PlacedData | None:
    """Return None unless the Placement is that of a BackupSchedule which a policy names in `failover.data`."""
    data = placement["spec"].get("data") if placement is not None else None
    return None if data is None else msgspec.convert(data, PlacedData)
