"""Finds the claims in which a workload keeps data. An ephemeral volume has none. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.data.applications.carrying.table import is_custom
from cluster.machinery.objects import Object, name_of
from federation.placement.workloads import STATEFUL_SET, group_kind

CLAIM = ("", "PersistentVolumeClaim")
OF_OPERATOR = "*"
"""Stands for the claims that an operator creates, whose names are unknown."""
_CLAIM_FIELDS = frozenset({
    "claimName", "dataVolumeClaimSpec", "persistentVolumeClaim", "pvcTemplate", "storageClass", "storageClassName",
    "volumeClaimSpec", "volumeClaimTemplate", "volumeClaimTemplates",
})  # fmt: skip
_SIZED_FIELDS = frozenset({"persistence", "storage", "volume"})


@dataclass(frozen=True, slots=True)
class Usage:
    named: tuple[str, ...] = ()
    """The claims that all its Pods share, also with other workloads."""
    own: tuple[str, ...] = ()
    """Patterns of the claims that are created for it."""

    @property
    def claims(self) -> tuple[str, ...]:
        return (*self.named, *self.own)


def usage_of(template: Object, references: Iterable[tuple[str, str]]) -> Usage:
    """`template` is as it is stored, and `references` has the kind and the name of each object that it needs."""
    if not template["metadata"].get("namespace"):
        return Usage()
    named, spec = tuple(sorted({name for kind, name in references if kind == CLAIM[1]})), template.get("spec")
    if group_kind(template) == STATEFUL_SET:
        claims = template["spec"].get("volumeClaimTemplates") or ()
        return Usage(named, tuple(f"{name_of(claim)}-{name_of(template)}-*" for claim in claims))
    is_operated = not named and is_custom(template)
    return Usage(named, (OF_OPERATOR,) if is_operated and _asks_for_storage(spec) else ())


def outlasts_deletion(template: Object, usage: Usage) -> bool:
    """Return whether a workload that is created again would find the claims that were created for this one."""
    if group_kind(template) != STATEFUL_SET or not usage.own:
        return False
    return bool((template["spec"].get("persistentVolumeClaimRetentionPolicy") or {}).get("whenDeleted") != "Delete")


def _asks_for_storage(value: object) -> bool:
    """Return whether a custom resource has a field with which operators commonly describe a claim."""
    if isinstance(value, list):
        return any(map(_asks_for_storage, value))
    if not isinstance(value, dict) or value.get("enabled") is False or value.get("type") == "ephemeral":
        return False
    return any(
        (key in _CLAIM_FIELDS and bool(inner))
        or (key in _SIZED_FIELDS and isinstance(inner, dict) and "size" in inner and inner.get("enabled") is not False)
        or _asks_for_storage(inner)
        for key, inner in value.items()
        if key != "ephemeral"
    )
