"""The rules of aggregated ClusterRoles, for the controller managers of clusters and federations. Pure."""

from collections.abc import Iterable

from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object


def aggregated_rules(role: Object, others: Iterable[Object]) -> list[Object]:
    """Return the rules of all selected roles, ordered by role name and deduplicated."""
    selectors = [selector_of(s) for s in role["aggregationRule"].get("clusterRoleSelectors") or ()]
    rules: list[Object] = []
    for other in sorted(others, key=lambda o: str(o["metadata"]["name"])):
        if other["metadata"]["name"] == role["metadata"]["name"]:
            continue
        if any(s.matches(other["metadata"].get("labels")) for s in selectors):
            rules += [rule for rule in other.get("rules") or () if rule not in rules]
    return rules
