"""The inputs to one step of a rollout. Pure."""

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from federation.placement.rollout.budgets import Workload
from federation.placement.rollout.copies import Copy
from federation.placement.rollout.requests import Requests
from federation.placement.rollout.stages import Stages


@dataclass(frozen=True, slots=True, kw_only=True)
class Relations:
    """What a rollout takes from those of the configuration that it uses, or of the workloads that use it."""

    cause: str
    """A hash of everything whose change starts a new rollout."""
    versions: Mapping[str, str] = field(default_factory=dict)
    """A hash for each related object whose change may repair a failure."""
    approved_stages: frozenset[str] = frozenset()
    """For a ConfigMap or Secret: the stages that a workload which uses it has been approved for."""
    skipped_stages: frozenset[str] = frozenset()
    """For a ConfigMap or Secret: the stages that a workload which uses it has skipped."""
    emptied: frozenset[str] = frozenset()
    """For a ConfigMap or Secret: the clusters in which a workload which uses it has lost its replicas."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutInputs:
    now: dt.datetime
    workload: Workload
    copies: Sequence[Copy]
    relations: Relations
    requests: Requests
    stages: Stages
    policy: str
    """The policy that defines the stages."""
    policy_lost: bool
    """Whether the policy of the stored stages was deleted or no longer applies, as opposed to dropping its stages."""
    evacuated: Mapping[str, str]
    """The stage of each cluster that lost its copy or its replicas by failover."""
    attempt: str
    """A hash of the revision and the retry annotation."""
    release: str
    """A hash of the revision and the overrides."""
    min_soak_seconds: int
