"""
Definitions of the federation's own kinds, which its API server serves like custom resources.

Each file holds one definition. The cluster-scoped variants of policies and Placements are derived from the namespaced
ones. The kinds of automatic HTTPS are shared with clusters.
"""

import functools
from pathlib import Path
from typing import Any

import yaml

from cluster.api.acme.kinds import certificate_definitions
from cluster.api.custom_resource import established
from cluster.machinery.objects import Object, copy_object

GROUP = "federation.hanse.io"
VERSION = f"{GROUP}/v1beta1"
CLUSTER_VERSION = "federation/v1beta1"
SYSTEM_NAMESPACE = "federation-system"
_CLUSTER_SCOPED_KINDS = ("PropagationPolicy", "OverridePolicy", "DNSPolicy", "Placement")


@functools.cache
def definitions() -> tuple[Object, ...]:
    """Return all definitions, established and sorted by name. The result is shared and must not be modified."""
    by_name = {definition["metadata"]["name"]: definition for definition in certificate_definitions(GROUP)}
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # ten times faster, which matters at command startup
    for path in sorted((Path(__file__).parent / "definitions").glob("*.yaml")):
        definition = yaml.load(path.read_text(), Loader=loader)  # noqa: S506
        by_name[definition["metadata"]["name"]] = definition
    for kind in _CLUSTER_SCOPED_KINDS:
        twin = cluster_wide(
            next(candidate for candidate in by_name.values() if candidate["spec"]["names"]["kind"] == kind)
        )
        by_name[twin["metadata"]["name"]] = twin
    return tuple(established(by_name[name]) for name in sorted(by_name))


def cluster_wide(definition: Object) -> Object:
    """Return the cluster-scoped variant of a definition, with `Cluster` prefixed to its names."""
    twin: Object = copy_object(definition)
    names: dict[str, Any] = twin["spec"]["names"]
    names["plural"], names["singular"] = f"cluster{names['plural']}", f"cluster{names['singular']}"
    names["kind"], names["listKind"] = f"Cluster{names['kind']}", f"Cluster{names['listKind']}"
    if "shortNames" in names:
        names["shortNames"] = [f"c{name}" for name in names["shortNames"]]
    twin["spec"]["scope"] = "Cluster"
    twin["metadata"]["name"] = f"{names['plural']}.{twin['spec']['group']}"
    return twin
