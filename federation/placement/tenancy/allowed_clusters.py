"""Restricts a namespace to the clusters that the annotations of its Namespace allow. Pure."""

import functools
import re
from dataclasses import replace

from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest
from federation.placement.affinity import Affinity
from federation.placement.policies import PropagationPolicy

NAMES = "federation.hanse.io/allowed-clusters"
"""Namespace annotation: a comma-separated list of cluster names."""
SELECTOR = "federation.hanse.io/allowed-cluster-selector"
"""Namespace annotation: a label selector for Clusters, as for `kubectl get -l`."""
_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?")


def allowed_clusters(namespace: Object | None) -> Affinity | None:
    """Return the allowed clusters, or None if the namespace is unrestricted. Raises ValueError."""
    annotations = ((namespace or {}).get("metadata") or {}).get("annotations") or {}
    names, selector = annotations.get(NAMES), annotations.get(SELECTOR)
    return None if names is None and selector is None else _parse(names, selector)


@functools.lru_cache(1024)
def _parse(names: str | None, selector: str | None) -> Affinity:
    listed = [] if names is None else [name.strip() for name in names.split(",")]
    if not all(_NAME.fullmatch(name) for name in listed):
        raise ValueError(f"annotation {NAMES} must be a comma-separated list of cluster names, not {names!r}")
    if selector is not None and not selector.strip():
        raise ValueError(f"annotation {SELECTOR} is empty; remove it to allow all clusters")
    try:
        return Affinity(names=frozenset(listed), labels=Selector.parse(selector or ""))
    except BadRequest as error:
        raise ValueError(f"annotation {SELECTOR} is not a label selector: {error.message}") from None


def restricted(policy: PropagationPolicy, namespace: Object | None) -> PropagationPolicy:
    """Return the policy narrowed to the namespace's allowed clusters. An invalid annotation sets `fault`."""
    try:
        allowed = allowed_clusters(namespace)
    except ValueError as error:
        return replace(policy, fault=f"the namespace's {error}")
    if allowed is None:
        return policy
    return replace(policy, affinities=tuple(replace(group, allowed=allowed) for group in policy.affinities))
