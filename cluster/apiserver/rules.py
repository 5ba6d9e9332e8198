"""The API rules that the write path applies: schemas, defaults, validation and field ownership."""

from collections.abc import Sequence

from cluster.api import defaults, validation
from cluster.api.custom_resource import CustomResource
from cluster.api.resources import Resource
from cluster.api.schema import schemas
from cluster.api.validation.metadata import validate_metadata_update
from cluster.machinery.field_errors import FieldError
from cluster.machinery.given_empty import GivenEmpty
from cluster.machinery.objects import Object
from cluster.machinery.server_side_apply import managed_fields

__all__ = ["apply_defaults", "managed_fields", "normalize", "validate_create", "validate_update", "zero_status"]


def normalize(resource: Resource, obj: Object, empty: list[GivenEmpty] | None = None) -> list[str]:
    """
    Normalize an object in place and return its strict decoding errors. Raises BadRequest for wrong types.

    Args:
        empty: Receives the lists and maps that were explicitly empty.
    """
    return schemas().normalize(resource, obj, empty)


def zero_status(resource: Resource) -> Object | None:
    """Return the status that upstream serializes for an object without one."""
    probe: Object = {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": {}, "status": {}}
    normalize(resource, probe)
    return probe.get("status")


def apply_defaults(resource: Resource, obj: Object) -> None:
    if isinstance(resource, CustomResource):
        resource.complete(obj)
    else:
        defaults.apply_defaults(resource, obj)


def validate_create(resource: Resource, obj: Object) -> Sequence[FieldError]:
    errors = validation.validate_create(resource, obj)
    return [*errors, *resource.validation_errors(obj)] if isinstance(resource, CustomResource) else errors


def validate_update(resource: Resource, new: Object, old: Object, subresource: str) -> Sequence[FieldError]:
    if isinstance(resource, CustomResource):
        return [
            *validate_metadata_update(new["metadata"], old["metadata"]),
            *resource.validation_errors(new, old, subresource),
        ]
    return validation.validate_update(resource, new, old, subresource)
