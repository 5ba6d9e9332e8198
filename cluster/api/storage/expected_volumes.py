"""What the API expects on a node's disk. A kubelet may not list volumes, so the volume controller sends it this."""

from enum import StrEnum

import msgspec


class Expect(StrEnum):
    NEEDED = "needed"
    """An application's claim is bound to it."""
    KEPT = "kept"
    """It is retained for its old data."""
    OPTIONAL = "optional"
    """It is a snapshot, is known to be lost, or is being deleted."""
    ELSEWHERE = "elsewhere"
    """Its PersistentVolume names another node."""


class ExpectedVolume(msgspec.Struct, frozen=True, omit_defaults=True):
    expect: Expect
    claim: str = ""
    """NAMESPACE/NAME."""
    host: str = ""
    """The other node."""
    deleted: str = ""
    """When its claim was deleted, if it is only kept so that this can be undone."""
    points: int | None = None
    """For how many seconds its recovery points are kept. Without this, it gets none, and keeps those that it has."""


ExpectedVolumes = dict[str, ExpectedVolume]
"""By the name of the volume or snapshot."""
SETTLE_SECONDS = 30.0
"""A directory that is newer than this is not unknown, because its PersistentVolume is created after it."""
