"""
API warnings for accepted objects, such as deprecated or ineffective fields.

Messages match upstream, because users and tools read them. Source: k8s.io/kubernetes, pkg/api/*/warnings.go and the
WarningsOnCreate and WarningsOnUpdate of pkg/registry/*/strategy.go.
"""

from cluster.api.custom_resource import CustomResource
from cluster.api.resources import Resource
from cluster.api.warnings import operating_kinds, workload_kinds
from cluster.api.warnings.custom_resources import finalizer_warnings
from cluster.machinery.objects import Object

_KINDS = {**operating_kinds.KINDS, **workload_kinds.KINDS}


def warnings_of(resource: Resource, new: Object, old: Object | None = None, subresource: str = "") -> list[str]:
    """Return the warnings for a create, or for an update if `old` is given."""
    if isinstance(resource, CustomResource):
        return [] if subresource else finalizer_warnings(new, old)
    check = _KINDS.get((resource.group, f"{resource.kind}/{subresource}" if subresource else resource.kind))
    return check(new, old) if check is not None else []
