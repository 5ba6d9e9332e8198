"""Describes the nodes that a standby's pools could add, so that the scheduler's filters can try Pods on them. Pure."""

from collections.abc import Iterator, Sequence

from cluster.machinery.objects import Object, labels_of
from federation.api.node_fit import ZONE, future_nodes


def nodes_to_add(pools: Sequence[Object], nodes: Sequence[Object], pods: Sequence[Object]) -> Iterator[Object]:
    """
    Yield Nodes for the entries of Cluster.status.nodePools, and no more than these Pods could use.

    A label that only the machine sets, such as the architecture, gets the value that the Pods ask for.
    """
    for pool in pools:
        group = future_nodes(pool)
        choices = {
            key: _wanted(key, pods) or sorted({labels_of(node).get(key, "") for node in nodes} - {""}) or ["unknown"]
            for key in group.ignored_labels
        }
        if group.zones:
            choices[ZONE] = [zone for zone in _wanted(ZONE, pods) if zone in group.zones]
            choices[ZONE] += [zone for zone in group.zones if zone not in choices[ZONE]]
        amounts = {name: f"{amount}m" if name == "cpu" else str(amount) for name, amount in group.largest.items()}
        for number in range(min(pool["headroom"], len(pods) * max(map(len, choices.values()), default=1))):
            name = f"{pool['name']}-new-{number + 1}"
            chosen = {key: values[number % len(values)] for key, values in choices.items()}
            yield {
                "metadata": {
                    "name": name,
                    "uid": name,
                    "labels": {"kubernetes.io/hostname": name, **group.labels, **chosen},
                },
                "spec": {"taints": list(group.taints)},
                "status": {"allocatable": amounts, "conditions": [{"type": "Ready", "status": "True"}]},
            }


def _wanted(key: str, pods: Sequence[Object]) -> list[str]:
    """Return the values of a node's label that the Pods select, or the first that each of their terms accepts."""
    values = []
    for spec in (pod["spec"] for pod in pods):
        affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
        terms = (affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}).get("nodeSelectorTerms") or ()
        rules = (rule for term in terms for rule in term.get("matchExpressions") or ())
        values += [(spec.get("nodeSelector") or {}).get(key, "")]
        values += [rule["values"][0] for rule in rules if (rule["key"], rule["operator"]) == (key, "In")]
    return list(dict.fromkeys(filter(None, values)))
