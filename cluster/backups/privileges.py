"""Find the objects of a backup that reach beyond the rights of a namespace's administrator. Pure."""

import itertools
from collections.abc import Sequence

from cluster.backups.kinds import kind_of, labels_of
from cluster.backups.objects import RBAC
from cluster.machinery.objects import Object, key_of

_RULE_FIELDS = ("apiGroups", "resources", "verbs")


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
    return False


def _allows(rule: Object, permission: Sequence[str]) -> bool:
    pairs = zip(_RULE_FIELDS, permission, strict=True)
    return not rule.get("resourceNames") and all({value, "*"} & set(rule.get(name) or ()) for name, value in pairs)
