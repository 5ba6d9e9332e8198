"""
Warnings for custom resources with finalizer names that are not domain-qualified.

Source: k8s.io/apiextensions-apiserver, pkg/registry/customresource/validator.go.
"""

from cluster.machinery import names
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object

_STANDARD = frozenset({"orphan", "foregroundDeletion", "kubernetes"})


def finalizer_warnings(obj: Object, old: Object | None) -> list[str]:
    """Return the warnings for newly added finalizers."""
    before = ((old or {}).get("metadata") or {}).get("finalizers") or ()
    warnings = []
    for name in sorted({*((obj.get("metadata") or {}).get("finalizers") or ())} - {*before}):
        prefix = f"metadata.finalizers: {quoted(name)}: "
        warnings += [prefix + error for error in names.qualified_name(name)]
        if "/" not in name and name not in _STANDARD:
            wanted = "finalizer name including a path (/)" if "." in name else "finalizer name"
            warnings.append(
                f"{prefix}prefer a domain-qualified {wanted} to avoid accidental conflicts with other finalizer writers"
            )
    return warnings
