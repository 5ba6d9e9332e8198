"""
Derives the objectives, timers and intervals of a protected namespace from the options and from what the sites can do.

Each object records the basis of its settings. A value that differs from what that basis gives is the user's own edit,
so a later run can change the others. Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from cluster.data.copies.passes import longest_interval
from cluster.machinery.objects import Object, annotations_of
from federation.placement.waits import FROM_OBJECTIVE, SHORTEST_RECOVERY

BASIS = "federation.hanse.io/protection-basis"
COPY_SECONDS = 5
WARM_MINIMUM_LOSS, COLD_MINIMUM_LOSS = 15, 60
"""The lowest limits in seconds. The loss counts until the federation notices that a site is silent."""
_WARM_LOSS_SECONDS, _COLD_LOSS_SECONDS = 60, 900
_WARM_BACKUP_SECONDS = 900
_SNAPSHOT_LOSS_SECONDS = 3 * 3600
"""Gives one backup an hour. Each creates a snapshot and a disk, which providers limit, and reads every file."""
_DEFAULT_TOLERATION = 30


@dataclass(frozen=True, kw_only=True, slots=True)
class Choices:
    """What a user asks for in one namespace. An empty value keeps the earlier one, or else has its default."""

    namespace: str
    group: Sequence[str] = ()
    """The namespaces that form one application with it. A plan's options have all, also its own."""
    loss_seconds: int = 0
    recovery_seconds: int = 0
    drops_loss_limit: bool = False
    drops_downtime_limit: bool = False
    consistency: str = ""
    drills: bool | None = None


class Basis(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    warm: bool = False
    fencing: bool = False
    max_loss_seconds: int = 0
    max_downtime_seconds: int = 0
    snapshots: bool = False
    """Whether the defaults are those for backups that read clones of CSI snapshots."""

    @property
    def minimum_loss(self) -> int:
        return WARM_MINIMUM_LOSS if self.warm else COLD_MINIMUM_LOSS

    def annotations(self) -> dict[str, str]:
        return {BASIS: msgspec.json.encode(self).decode()}


class _Settings(NamedTuple):
    """None stands for a field that is not set."""

    limit: int | None = None
    loss: int | None = None
    copy_interval: int | None = None
    recovery: int | None = None
    schedule: str | None = None

    @property
    def timers(self) -> str | None:
        return FROM_OBJECTIVE if self.recovery else None


def _settings(basis: Basis | None) -> _Settings:
    if basis is None:
        return _Settings()
    limit = basis.max_loss_seconds
    cold_loss = _SNAPSHOT_LOSS_SECONDS if basis.snapshots else _COLD_LOSS_SECONDS
    loss = limit or (_WARM_LOSS_SECONDS if basis.warm else cold_loss)
    # A copy or a backup itself takes a while, and one may fail.
    seconds = _WARM_BACKUP_SECONDS if basis.warm else max(loss, COLD_MINIMUM_LOSS) // 3
    return _Settings(
        limit=limit or None,
        loss=loss,
        copy_interval=max(1, min(COPY_SECONDS, longest_interval(limit))) if limit and basis.warm else None,
        recovery=basis.max_downtime_seconds or (SHORTEST_RECOVERY if basis.warm and basis.fencing else None),
        schedule=f"@every {seconds}s" if seconds % 60 else f"@every {seconds // 60}m",
    )


def recorded_basis(obj: Object, data: Object) -> Basis:
    """Return the object's basis. Without a valid one, no option counts as given. `data` is the policy's."""
    try:
        return msgspec.json.decode(annotations_of(obj).get(BASIS, ""), type=Basis)
    except msgspec.DecodeError:
        return Basis(warm="warmStandby" in data, fencing=bool(data.get("fencing")))


def set_field(fields: Object, name: str, value: object) -> None:
    if value is None:
        fields.pop(name, None)
    else:
        fields[name] = value


def set_loss(data: Object, before: Basis | None, basis: Basis, *, is_given: bool) -> None:
    """Set the limit, the objective and the interval in `failover.data`. An option that `is_given` overrides edits."""
    old, new = _settings(before), _settings(basis)
    for fields, name, chosen, wanted in (
        (data, "maxAgeSeconds", old.limit, new.limit),
        (data.setdefault("objectives", {}), "lossSeconds", old.loss, new.loss),
        (data.get("warmStandby", {}), "intervalSeconds", old.copy_interval, new.copy_interval),
    ):
        if is_given or fields.get(name) == chosen:
            set_field(fields, name, wanted)


def set_timers(failover: Object, before: Basis | None, basis: Basis, *, is_given: bool) -> None:
    """Set the recovery objective and the timers. They depend on each other, so an edit of one keeps all."""
    old, new, data = _settings(before), _settings(basis), failover["data"]
    objectives, toleration = data.setdefault("objectives", {}), failover.get("tolerationSeconds", _DEFAULT_TOLERATION)
    present = objectives.get("recoverySeconds"), data.get("timers"), toleration
    if is_given or present == (old.recovery, old.timers, _DEFAULT_TOLERATION):
        set_field(objectives, "recoverySeconds", new.recovery)
        set_field(data, "timers", new.timers)
        if toleration != _DEFAULT_TOLERATION:
            del failover["tolerationSeconds"]


def set_backup_interval(spec: Object, before: Basis | None, basis: Basis, *, is_given: bool) -> None:
    if is_given or spec.get("schedule") == _settings(before).schedule:
        spec["schedule"] = _settings(basis).schedule
