"""
Validation of built-in kinds.

`validate_create` and `validate_update` receive objects after defaulting and after the registry's strategies have set
their fields (a Job's generated selector, a CRD's stored versions). The order, messages and values of errors match
upstream, because users and tests compare them. Source: k8s.io/kubernetes, pkg/apis/*/validation.
"""

from cluster.api.resources import Resource
from cluster.api.validation import operating_kinds, workload_kinds
from cluster.api.validation.metadata import check_finalizer_names, validate_metadata, validate_metadata_update
from cluster.api.validation.rules import mapping
from cluster.machinery.field_errors import FieldError
from cluster.machinery.objects import Object

_CREATE = {**operating_kinds.CREATE, **workload_kinds.CREATE}
_UPDATE = {**operating_kinds.UPDATE, **workload_kinds.UPDATE}
_SUBRESOURCES = {**operating_kinds.SUBRESOURCES, **workload_kinds.SUBRESOURCES}
_METADATA_VALIDATION_COUNT = {**operating_kinds.METADATA_VALIDATION_COUNT, **workload_kinds.METADATA_VALIDATION_COUNT}


def validate_create(resource: Resource, obj: Object) -> list[FieldError]:
    """Validate a new object and return its errors."""
    errors = validate_metadata(resource, mapping(obj, "metadata"))
    key = (resource.group, resource.kind)
    check = operating_kinds.ONLY_NEW.get(key) or _CREATE.get(key)
    return errors + (check(obj) if check else [])


def validate_update(resource: Resource, new: Object, old: Object, subresource: str = "") -> list[FieldError]:
    """
    Validate an updated object, including its immutable fields, and return its errors.

    `subresource` is the subresource being written; some allow changing other fields than the main resource does.
    """
    key = (resource.group, resource.kind)
    errors = _metadata_update(resource, new, old, subresource)
    if subresource in ("status", "binding"):
        update = _SUBRESOURCES.get((*key, subresource))
        return errors + (update(new, old) if update else [])
    update = _SUBRESOURCES.get((*key, subresource)) or _UPDATE.get(key)
    if update is not None:
        return errors + update(new, old)
    check = _CREATE.get(key)
    return errors + (check(new) if check else [])


def _metadata_update(resource: Resource, new: Object, old: Object, subresource: str) -> list[FieldError]:
    """
    Validate a metadata update.

    Upstream validates metadata several times, generically and per kind, so clients see each error repeated. Valid
    metadata is checked only once here.
    """
    after, before = mapping(new, "metadata"), mapping(old, "metadata")
    errors = validate_metadata_update(after, before)
    finalizers = after.get("finalizers") if not subresource else None
    if not errors and (not finalizers or finalizers == before.get("finalizers")):
        return []
    if subresource:
        return errors * 2
    times = _METADATA_VALIDATION_COUNT.get((resource.group, resource.kind), 1)
    return errors * 2 + (validate_metadata(resource, after) * times or check_finalizer_names(after))
