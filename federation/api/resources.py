"""Client resources for the federation's own kinds, and the naming of Placements."""

import hashlib
import re

from cluster.api.resources import Resource
from cluster.machinery.memo import KIB, memoized
from federation.api.kinds import definitions

_VERBS = frozenset(["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"])
_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?")
_MAX_NAME = 253


def _resource_by_plural(plural: str) -> Resource:
    spec = next(definition["spec"] for definition in definitions() if definition["spec"]["names"]["plural"] == plural)
    return Resource(
        group=spec["group"],
        version=spec["versions"][0]["name"],
        plural=plural,
        kind=spec["names"]["kind"],
        namespaced=spec["scope"] == "Namespaced",
        verbs=_VERBS,
    )


CLUSTERS = _resource_by_plural("clusters")
SCALING_SCHEDULES = _resource_by_plural("scalingschedules")
CLUSTER_REMEDIES = _resource_by_plural("clusterremedies")
DATA_OPERATIONS = _resource_by_plural("dataoperations")
KIND_RULES = _resource_by_plural("kindrules")
PLACEMENTS = _resource_by_plural("placements")
CLUSTER_PLACEMENTS = _resource_by_plural("clusterplacements")
PROTECTED_APPLICATIONS = _resource_by_plural("protectedapplications")
PROPAGATION_POLICIES = _resource_by_plural("propagationpolicies")
CLUSTER_PROPAGATION_POLICIES = _resource_by_plural("clusterpropagationpolicies")
OVERRIDE_POLICIES = _resource_by_plural("overridepolicies")
CLUSTER_OVERRIDE_POLICIES = _resource_by_plural("clusteroverridepolicies")
DNS_POLICIES = _resource_by_plural("dnspolicies")
CLUSTER_DNS_POLICIES = _resource_by_plural("clusterdnspolicies")
DNS_RECORD_SETS = _resource_by_plural("dnsrecordsets")


@memoized("placement_names", 512 * KIB)  # called several times in a row for the same object
def placement_name(group: str, kind: str, name: str) -> str:
    """Return a name such as `deployment.apps-web` or `configmap-web`, hashed if it would be too long or invalid."""
    prefix = f"{kind.lower()}.{group}" if group else kind.lower()
    candidate = f"{prefix}-{name}"
    if len(candidate) <= _MAX_NAME and _NAME.fullmatch(candidate) and not _looks_hashed(name):
        return candidate
    digest = hashlib.blake2b(name.encode(), digest_size=16).hexdigest()
    return f"{prefix[:200]}-h.{digest}"


def _looks_hashed(name: str) -> bool:
    return name.startswith("h.")
