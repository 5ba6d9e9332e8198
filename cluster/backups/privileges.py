"""Find the objects of a backup that reach beyond the rights of a namespace's administrator. Pure."""

import itertools
from collections.abc import Sequence

from cluster.api.validation.pods.security_standards import violations
from cluster.backups.kinds import kind_of
from cluster.backups.objects import RBAC, cleaned
from cluster.backups.workloads import pod_of
from cluster.machinery.objects import Object, key_of, labels_of

_RULE_FIELDS = ("apiGroups", "resources", "verbs")
_LEVEL_LABELS = tuple(f"pod-security.kubernetes.io/{mode}" for mode in ("enforce", "audit", "warn"))


def is_privileged(obj: Object, admin_rules: Sequence[Object]) -> bool:
    """`admin_rules` are those of the ClusterRole `admin`."""
    if kind_of(obj) == "Namespace":
        return labels_of(obj).get("pod-security.kubernetes.io/enforce") == "privileged"
    if not key_of(obj).namespace:
        return True
    if kind_of(obj) == f"RoleBinding.{RBAC}":
        return obj["roleRef"]["kind"] != "Role" and obj["roleRef"]["name"] not in ("view", "edit", "admin")
    if kind_of(obj) == f"Role.{RBAC}":
        return not all(
            any(_allows(admin_rule, permission) for admin_rule in admin_rules)
            for rule in obj.get("rules") or ()
            for permission in itertools.product(*(rule.get(name) or () for name in _RULE_FIELDS))
        )
    pod = obj.get("template") if kind_of(obj) == "PodTemplate" else pod_of(cleaned(obj, key_of(obj).namespace))
    return pod is not None and violates_baseline(pod)


def violates_baseline(pod: Object) -> bool:
    return bool(violations("baseline", pod.get("metadata") or {}, pod.get("spec") or {}))


def untrusted_labels(namespace: Object) -> dict[str, str]:
    """Any label can grant access, because NetworkPolicies, Gateways and admission policies select namespaces."""
    return {
        key: value
        for key, value in labels_of(cleaned(namespace, "")).items()
        if key not in _LEVEL_LABELS or value not in ("baseline", "restricted")
    }


def _allows(rule: Object, permission: Sequence[str]) -> bool:
    pairs = zip(_RULE_FIELDS, permission, strict=True)
    return not rule.get("resourceNames") and all({value, "*"} & set(rule.get(name) or ()) for name, value in pairs)
