"""Runs one cycle of the real scheduler on the objects of a fake member."""

import random
from collections.abc import Callable
from functools import cache

from cluster.api.quota import is_terminal
from cluster.api.resources import NAMESPACES, NODES, PODS, Resource
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.kinds import CLAIMS, SESSION
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.volumes.binding import Supply
from cluster.scheduler.volumes.capacity import Capacities
from cluster.scheduler.volumes.free_volumes import FreeVolumes
from cluster.scheduler.volumes.limits import Attached
from cluster.scheduler.volumes.pod_volumes import Volumes
from tests.fakes.fake_member import FakeMember

_ANY_CLASS = {"provisioner": LOCAL_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}
"""Every claim gets its volume on the node of its first Pod."""


def choose_node(member: FakeMember, pod: Object, chance: random.Random, *, counts_copies: bool = True) -> str:
    """Raises Unschedulable. `counts_copies` is whether the copy Pods on the nodes affect the choice."""
    state = ClusterState()
    for namespace in member.objects(NAMESPACES):
        state.set_namespace(name_of(namespace), labels_of(namespace))
    for node in member.objects(NODES):
        state.set_node(node)
    for other in member.objects(PODS):
        if (
            other["spec"].get("nodeName")
            and not is_terminal(other)
            and (counts_copies or SESSION not in labels_of(other))
        ):
            state.set_pod(PodInfo.of(other))

    def lookup(kind: Resource) -> Callable[[Key], Object | None]:
        return cache(lambda key: member.get(kind, key.name, key.namespace))

    claim, volume, nothing = lookup(CLAIMS), lookup(VOLUMES), {}.get
    supply = Supply(volume, lambda _: _ANY_CLASS, nothing, FreeVolumes(), Capacities())
    attached = Attached(claim, volume, lambda _: _ANY_CLASS, nothing, lambda _: (), nothing)
    return Cycle(state, rng=chance, volumes=Volumes(state, claim, supply, attached)).choose(PodInfo.of(pod))
