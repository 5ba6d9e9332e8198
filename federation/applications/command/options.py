"""What the user asks of `federate protect`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.data.repositories.repository import Bucket
from cluster.machinery.objects import Object
from federation.applications.description.spec import Drill, Protection
from federation.errors import WrongInputError

_SNAPSHOT_LOSS_SECONDS = 3 * 3600
"""Gives one backup an hour. Each creates a snapshot and a disk, which providers limit, and reads every file."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Options:
    """An empty option keeps the value of an earlier run, or else has its default."""

    namespace: str
    group: Sequence[str] = ()
    """The namespaces that form one application with it. A plan's options have all, also its own."""
    loss_seconds: int = 0
    recovery_seconds: int = 0
    consistency: str = ""
    drills: bool | None = None
    cluster: str = ""
    standbys: Sequence[str] = ()
    bucket: Bucket | None = None
    password: str = field(default="", repr=False)
    """Used only for a repository that already exists."""
    share_keys: bool = False
    """Whether the user accepts that namespaces can delete each other's backups."""
    receivers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The URL for each key of the notifications' Secret."""
    check: str = ""
    check_from: str = ""
    check_image: str = ""
    convert: bool = False
    privileged: bool = False


def with_options(
    before: Protection, options: Options, check: Object | None, *, is_new: bool, takes_snapshots: bool
) -> Protection:
    """Return the settings with the given options. A repeated command never raises the possible loss by itself."""
    objective = before.loss_objective_seconds
    if options.loss_seconds or (objective == _SNAPSHOT_LOSS_SECONDS and not takes_snapshots):
        objective = 0
    elif is_new and takes_snapshots and not before.max_loss_seconds:
        objective = objective or _SNAPSHOT_LOSS_SECONDS
    has_drills = before.drill.enabled or bool(check) if options.drills is None else options.drills
    drill = replace(before.drill, enabled=True, check=check or before.drill.check)
    return replace(
        before,
        max_loss_seconds=options.loss_seconds or before.max_loss_seconds,
        loss_objective_seconds=objective,
        max_downtime_seconds=options.recovery_seconds or before.max_downtime_seconds,
        schedule="" if options.loss_seconds else before.schedule,
        consistency=options.consistency or before.consistency,
        drill=drill if has_drills else Drill(enabled=False),
    )


def rejected(why: str, next_step: str) -> WrongInputError:
    return WrongInputError("nothing was changed", why=why, next_step=next_step)
