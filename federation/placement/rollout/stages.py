"""Parses the rollout stages of a propagation policy. Pure."""

from dataclasses import dataclass

from cluster.machinery.objects import Object
from federation.placement.affinity import EVERYWHERE, Affinity, affinity_of
from federation.placement.members import Member

REMAINING = "(others)"
"""The name of the implicit last stage, which has the clusters that no other stage selects. No policy can use it."""
DEFAULT_DEADLINE, DEFAULT_DRAIN = 600, 30  # seconds


@dataclass(frozen=True, slots=True)
class Stage:
    name: str = REMAINING
    clusters: Affinity = EVERYWHERE
    soak_seconds: int = 0
    """How long the stage must stay ready before the next one starts."""
    approval: bool = False
    """Whether a user must approve the stage before it starts."""
    drain_seconds: int | None = None
    """If set, a cluster leaves DNS answers this long before its update, and returns when it is ready."""
    traffic_percent: int | None = None
    """The share of DNS answers for each updated cluster until the stage has passed."""


LAST_STAGE = Stage()


@dataclass(frozen=True, slots=True)
class Stages:
    """A policy's `spec.rollout`. Without stages, only the workload's own budget limits a rollout."""

    stages: tuple[Stage, ...] = ()
    deadline_seconds: int = DEFAULT_DEADLINE
    rolls_back: bool = False

    def __bool__(self) -> bool:
        return bool(self.stages)

    @property
    def ordered(self) -> tuple[Stage, ...]:
        return (*self.stages, LAST_STAGE)

    def stage_of(self, member: Member) -> Stage:
        """Return the first stage that selects the cluster."""
        return next(stage for stage in self.ordered if stage.clusters.matches(member))


NO_STAGES = Stages()


def stages_of(fields: Object | None) -> Stages:
    """Parse a policy's `spec.rollout`. Raises ValueError."""
    if not fields:
        return NO_STAGES
    stages = tuple(_stage(stage) for stage in fields.get("stages") or ())
    if len({stage.name for stage in stages}) < len(stages):
        raise ValueError("stage names must be unique")
    deadline = fields.get("progressDeadlineSeconds") or DEFAULT_DEADLINE
    return Stages(stages, deadline, fields.get("onFailure") == "Rollback")


def _stage(fields: Object) -> Stage:
    traffic = fields.get("traffic") or {}
    return Stage(
        name=fields["name"],
        clusters=affinity_of(fields.get("clusters")),
        soak_seconds=fields.get("soakSeconds") or 0,
        approval=fields.get("approval") == "Manual",
        drain_seconds=traffic.get("drainSeconds", DEFAULT_DRAIN) if traffic.get("drain") else None,
        traffic_percent=traffic.get("percent"),
    )
