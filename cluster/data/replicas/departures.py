"""Which Pods without data leave a dead node as early as the replicated volumes do. Pure."""

from collections.abc import Iterable

from cluster.api.quota import is_terminal
from cluster.data.replicas.facts import LEASE_WAIT, Facts, NodeFacts
from cluster.data.replicas.groups import Group
from cluster.data.replicas.promotion import why_lost
from cluster.machinery.objects import Object, is_being_deleted
from cluster.machinery.tolerations import tolerates

SILENT_TAINT = {"key": "hanse.io/silent", "effect": "NoSchedule"}
"""It keeps new Pods away from a dead node until Kubernetes finds it unreachable."""
_UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}
_DEFAULT_TOLERATION = {**_UNREACHABLE, "operator": "Exists", "tolerationSeconds": 300}
_OWN_VOLUMES = {"name", "configMap", "secret", "projected", "downwardAPI", "emptyDir", "ephemeral", "image"}
"""The fields of the volumes that no other Pod can write to."""


def is_dead(node: NodeFacts, unheard: float, groups: Iterable[tuple[Group, Facts]], *, is_host_silent: bool) -> bool:
    """
    Return whether neither the API nor a witness hears from the node. `unheard` is the age of its heartbeat.

    `groups` are those that are on the node, or have been promoted away from it. Without such a promotion, the host must
    be silent too, because its Pods keep serving while only its kubelet is stopped.
    """
    pairs = list(groups)
    is_given_up = any(node.name in group.given_up for group, _ in pairs)
    is_heard = any(group.node == node.name and not why_lost(group, facts) for group, facts in pairs)
    return unheard >= LEASE_WAIT and (is_given_up or (is_host_silent and not node.has_answered)) and not is_heard


def is_arriving(group: Group, node: str) -> bool:
    """Return whether the group is leaving the node, and its Pods have yet to take their room on the next one."""
    if group.node == node:
        return bool(group.pods and group.replica)
    return not any(pod["spec"].get("nodeName") == group.node for pod in group.pods)


def may_leave(pod: Object, template: Object) -> bool:
    """
    Return whether a ReplicaSet's Pod may get a stand-in while it possibly still runs. `template` is that of its owner.

    A toleration of its own says how long the Pod should stay, and a Pod that names its node would only return there.
    """
    tolerations = pod["spec"].get("tolerations") or ()
    own = [*(template["spec"].get("tolerations") or ()), *(each for each in tolerations if each != _DEFAULT_TOLERATION)]
    stays = any(tolerates(each, taint) for each in own for taint in (_UNREACHABLE, SILENT_TAINT))
    has_data = any(volume.keys() - _OWN_VOLUMES for volume in pod["spec"].get("volumes") or ())
    return not (stays or has_data or template["spec"].get("nodeName") or is_being_deleted(pod) or is_terminal(pod))


def without_silent_taint(node: Object) -> Object:
    """Return the same object if it lacks the taint."""
    taints = (node.get("spec") or {}).get("taints") or []
    others = [taint for taint in taints if taint["key"] != SILENT_TAINT["key"]]
    return node if others == taints else node | {"spec": node["spec"] | {"taints": others}}
