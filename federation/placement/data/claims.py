"""Finds the claims that a workload's data is in. Pure."""

import re
from collections.abc import Collection, Iterable, Iterator

from cluster.backups.kinds import CLAIMS, EXCLUDE
from cluster.machinery.objects import Object, labels_of, name_of
from federation.placement.dependencies import dependencies_of
from federation.placement.workloads import JOB, ReadByRule, group_kind, is_divided, replicas_of


def claims_of(template: Object) -> Iterator[str]:
    """Yield the claims of a long-running workload. Those of a volumeClaimTemplate end in `-*`."""
    if not is_divided(template) or group_kind(template) == JOB:
        return
    yield from (needed.name for needed in dependencies_of(template) if needed.kind == CLAIMS.kind)
    for claim in template["spec"].get("volumeClaimTemplates") or ():
        if not _is_excluded(claim):
            yield f"{name_of(claim)}-{name_of(template)}-*"


def may_have_data(template: Object) -> bool:
    """An operator may create claims that its custom resource does not name."""
    return isinstance(template, ReadByRule) or any(claims_of(template))


def required_claims(templates: Iterable[Object], claims: Iterable[Object]) -> frozenset[str]:
    """Return the claims without which the workloads must not start."""
    used = frozenset(name for template in templates if replicas_of(template) for name in claims_of(template))
    return used - {name_of(claim) for claim in claims if _is_excluded(claim)}


def missing_claims(required: frozenset[str], saved: Collection[str]) -> str:
    """Name the required claims that a backup lacks. A StatefulSet may have grown since, so one ordinal is enough."""
    return ", ".join(sorted(required.difference(saved, (re.sub("-[0-9]+$", "-*", name) for name in saved))))


def _is_excluded(claim: Object) -> bool:
    return labels_of(claim).get(EXCLUDE) == "true"
