"""What the leader knows about hosts besides the API's objects. Pure."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from cluster.controller_manager.heartbeats import Heartbeat
from cluster.machinery.objects import Key
from cluster.net.node_prober import Answer


@dataclass(frozen=True, slots=True)
class Signs:
    heartbeats: Mapping[Key, Heartbeat] = field(default_factory=dict)
    """By Lease."""
    answers: Mapping[str, Answer] = field(default_factory=dict)
    """How the kubelet's port of each silent Node has answered."""
    stuck_controllers: Collection[str] = ()
    failing_addons: Collection[str] = ()
