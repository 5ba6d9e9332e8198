"""
Deployment revisions, stored in ReplicaSet annotations, and rollbacks to them. Pure.

`kubectl rollout undo` writes the old template itself; clients that predate apps/v1 request it with an annotation.
Source: kube-controller-manager, pkg/controller/deployment/rollback.go and util.
"""

from collections.abc import Iterable

from cluster.controller_manager.workloads.template_hash import HASH_LABEL
from cluster.machinery.objects import Object, copy_object

REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED = "deployment.kubernetes.io/desired-replicas"
MAXIMUM = "deployment.kubernetes.io/max-replicas"
ROLLBACK_TO = "deprecated.deployment.rollback.to"
NOT_INHERITED = frozenset(
    {"kubectl.kubernetes.io/last-applied-configuration", REVISION, REVISION_HISTORY, DESIRED, MAXIMUM, ROLLBACK_TO}
)
"""Annotations that are not copied between a Deployment and its ReplicaSets."""
HISTORY_LENGTH = 2000
"""Maximum length of the revision history annotation."""


def number_in(obj: Object, annotation: str) -> int | None:
    """Return an annotation's value, or None if it is absent or not a number."""
    text = (obj["metadata"].get("annotations") or {}).get(annotation, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else None


def revision_of(obj: Object) -> int:
    return number_in(obj, REVISION) or 0


def append_history(history: str, revision: str) -> str:
    """Append a revision to the history, dropping the oldest entries to stay within the limit."""
    revisions = [*filter(None, history.split(",")), revision]
    while len(",".join(revisions)) > HISTORY_LENGTH:
        del revisions[0]
    return ",".join(revisions)


def wanted_rollback(deployment: Object) -> int | None:
    """Return the requested rollback revision (0 for the previous one), or None if there is no request."""
    text = (deployment["metadata"].get("annotations") or {}).get(ROLLBACK_TO, "")
    try:
        return int(text)
    except ValueError:
        return None


def find_revision(replica_sets: Iterable[Object], wanted: int) -> Object | None:
    """Return the ReplicaSet of a revision. 0 means the previous revision."""
    by_revision = {revision_of(replica_set): replica_set for replica_set in replica_sets}
    if not wanted:
        wanted = next(iter(sorted(by_revision, reverse=True)[1:]), 0)
    return by_revision.get(wanted) if wanted else None


def without_rollback(deployment: Object) -> Object:
    changed = copy_object(deployment)
    del changed["metadata"]["annotations"][ROLLBACK_TO]
    return changed


def rolled_back(deployment: Object, replica_set: Object) -> Object:
    """Return the Deployment with the ReplicaSet's template and annotations, such as the change cause."""
    changed = without_rollback(deployment)
    changed["spec"]["template"] = template = copy_object(replica_set["spec"]["template"])
    template["metadata"]["labels"].pop(HASH_LABEL, None)
    own = {k: v for k, v in changed["metadata"]["annotations"].items() if k in NOT_INHERITED}
    revision_annotations = replica_set["metadata"].get("annotations") or {}
    changed["metadata"]["annotations"] = own | {k: v for k, v in revision_annotations.items() if k not in NOT_INHERITED}
    return changed
