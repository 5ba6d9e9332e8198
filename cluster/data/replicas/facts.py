"""What the decisions about replicated volumes know. Pure. Durations are seconds on the controller's own clock."""

import datetime as dt
import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from cluster.data.leases.timers import SHORT
from cluster.data.replicas.groups import Group

LEASE_WAIT = SHORT.wait
"""After this long without a confirmation, a node has paused the Pods of a replicated volume."""
SILENT_SECONDS = 8.0
"""A kubelet that restarts is back sooner."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeFacts:
    name: str
    exists: bool = True
    host: str = ""
    """Its label `kubernetes.io/hostname`."""
    address: str = ""
    zone: str = ""
    boot_id: str = ""
    is_ready: bool = True
    is_cordoned: bool = False
    is_shutting_down: bool = False
    is_in_maintenance: bool = False
    """Hanse has cordoned it for a reboot."""
    is_leaving: bool = False
    """Hanse has cordoned it for its removal."""
    is_out_of_service: bool = False
    is_needed_by_api: bool = False
    """It is a master of a cluster with fewer than three."""
    is_needed_for_quorum: bool = False
    """It is a master, and too few others are up. It affects only the condition, so that a reboot changes no lease."""
    has_answered: bool = True
    """Its kubelet has answered a moment ago."""
    unanswered: float = 0.0
    """For how long the requests to its kubelet have failed."""
    unusable: float = 0.0
    """For how long it has not been `is_usable`."""
    mark_age: float = math.inf
    """The time since it was seen to renew a lease through the API, or to start again."""
    silences: Mapping[str, float] = field(default_factory=dict)
    """As a witness: the time since it last confirmed each term."""
    enforced: Mapping[str, str] = field(default_factory=dict)
    """The terms that its kubelet and its lease guard enforce, each with the reason why its witness is silent."""

    @property
    def is_reachable(self) -> bool:
        return self.exists and self.unanswered < SILENT_SECONDS

    @property
    def is_usable(self) -> bool:
        """Whether it could take over Pods."""
        return self.is_reachable and self.is_ready and not (self.is_cordoned or self.is_shutting_down)

    @property
    def is_announced(self) -> bool:
        return self.is_shutting_down or self.is_in_maintenance

    def why_unusable(self) -> str:
        """Completes "node NAME"."""
        reasons = {
            "is no longer in the cluster": not self.exists,
            "is restarting": self.is_shutting_down,
            "does not respond": not self.is_reachable,
            "is not ready": not self.is_ready,
            "is cordoned": self.is_cordoned,
        }
        return next((text for text, applies in reasons.items() if applies), "")


@dataclass(slots=True)
class Progress:
    """What the jobs of one volume have found out."""

    complete_until: dt.datetime | None = None
    """The replica has all writes before this time."""
    errors: dict[str, str] = field(default_factory=dict)
    """Why the last job of each kind has failed."""
    refusals: dict[str, tuple[float, str]] = field(default_factory=dict)
    """Until when each node is not tried again, and why."""
    stated: set[str] = field(default_factory=set)
    """The terms whose missing writes the claim was seen to state."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Peers:
    """The Pods that are other replicas of a group's workload, and run on nodes that respond."""

    ready: tuple[str, ...] = ()
    running: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """Those of one group. The functions are called only when they matter, because they take longer."""

    now: dt.datetime
    node: Callable[[str], NodeFacts]
    nodes: Callable[[], list[NodeFacts]]
    obstacle: Callable[[str], str]
    """Returns why the group's Pods could not run on a node that had its volumes."""
    peers: Callable[[], Peers] = Peers
    load: Mapping[str, int] = field(default_factory=dict)
    """The number of replicated volumes of which each node has a directory."""
    are_most_nodes_silent: bool = False
    """Now, or a moment ago."""
    complete_until: dt.datetime | None = None
    errors: Mapping[str, str] = field(default_factory=dict)
    refusals: Mapping[str, str] = field(default_factory=dict)
    stated: Collection[str] = ()
    new_term: str = ""
    """A name that no term has had."""


def silence_of(group: Group, facts: Facts) -> float:
    """Return for how long the group's node has shown no sign of life."""
    host = facts.node(group.node)
    terms = [record.term for record in group.records.values()]
    reports = [facts.node(term.witness).silences.get(term.name) for term in terms if term is not None]
    heard = min((seconds for seconds in reports if seconds is not None), default=host.unanswered)
    return 0.0 if host.has_answered else min(heard, host.mark_age)
