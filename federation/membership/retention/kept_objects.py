"""Stores a deleted object in a Secret of the Namespace federation-system, at the federation or in a member. Pure."""

from collections.abc import Mapping

from cluster.data.deletions import entries
from cluster.machinery.objects import Object
from federation.api.kinds import SYSTEM_NAMESPACE

KEEPS_VOLUMES = "federation.hanse.io/keeps-volumes"
"""Label of the federation's Secret for a deleted template whose volumes the members must keep."""


def packed(uid: str, obj: Object, labels: Mapping[str, str]) -> Object:
    return entries.packed(uid, obj, labels, SYSTEM_NAMESPACE, "federation.hanse.io/deleted-object")
