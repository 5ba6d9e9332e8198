"""
One served version of a custom resource, with the schema and rules from its CRD.

The API server builds these from CustomResourceDefinitions and uses them for defaulting, validation and field selectors.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import orjson

from cluster.api.resources import Resource
from cluster.api.structural_schema import paths
from cluster.api.structural_schema.defaulting import apply_defaults, drop_nulls, keywords_of
from cluster.api.structural_schema.embedded import validate_embedded
from cluster.api.structural_schema.lists import validate_lists
from cluster.api.structural_schema.values import Schema, type_name, validate
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.objects import Object, copy_object

_MAX_REPLICAS = 2**31 - 1
_UNCHECKED = (
    "some validation rules were not checked because the object was invalid; "
    "correct the existing errors to complete validation"
)
_BLOCKING = frozenset(
    {"FieldValueNotSupported", "FieldValueRequired", "FieldValueTooLong", "FieldValueTooMany", "FieldValueTypeInvalid"}
)
_GO_TYPES = {
    "string": "string",
    "boolean": "bool",
    "object": "map[string]interface {}",
    "array": "[]interface {}",
    "number": "float64",
    "integer": "int64",
    "null": "<nil>",
}


@dataclass(frozen=True, slots=True)
class CustomResource(Resource):
    schema: Schema = field(default_factory=dict, compare=False)
    """openAPIV3Schema of this version."""
    printer_columns: tuple[Mapping[str, Any], ...] = field(default=(), compare=False)
    """additionalPrinterColumns of this version."""
    selectable: tuple[str, ...] = field(default=(), compare=False)
    """Paths of this version's selectable fields, `.spec.flag`."""
    all_selectable: tuple[str, ...] = field(default=(), compare=False)
    """The selectable fields of all versions, because cached field values are shared between versions."""
    scale: Mapping[str, str] | None = field(default=None, compare=False)
    """specReplicasPath, statusReplicasPath, labelSelectorPath."""
    has_rules: bool = field(default=False, compare=False)
    """Some part of the schema has x-kubernetes-validations."""
    terminating: bool = field(default=False, compare=False)
    """Whether the CRD is being deleted, in which case creates are rejected."""
    _keywords: set[str] = field(init=False, default_factory=set, compare=False, repr=False)

    def _uses(self, keyword: str) -> bool:
        """Return whether the schema uses a keyword. If not, the pass over the object that handles it is skipped."""
        if not self._keywords:
            self._keywords.update(keywords_of(self.schema))
        return keyword in self._keywords

    def complete(self, obj: Object) -> None:
        """Fill in defaults, in place."""
        if self._uses("default"):
            apply_defaults(self.schema, obj)
        else:
            drop_nulls(self.schema, obj)

    def validation_errors(self, obj: Object, old: Object | None = None, subresource: str = "") -> list[FieldError]:
        """Validate an object, except for its metadata. A status update is validated only for its status."""
        if subresource == "status":
            errors = self._status_errors(obj, old or {}) + self._scale_errors(obj, "statusReplicasPath")
        else:
            errors = validate(self.schema, obj) if old is None else validate(self.schema, obj, "", old)
            errors += self._scale_errors(obj, "specReplicasPath", "statusReplicasPath")
            if self._uses("x-kubernetes-embedded-resource"):
                errors += validate_embedded(self.schema, obj)
        # Duplicates are tolerated if the stored object already has some.
        if self._uses("x-kubernetes-list-type") and (old is None or not validate_lists(self.schema, old)):
            errors += validate_lists(self.schema, obj)
        if self.has_rules:
            if any(error.reason in _BLOCKING for error in errors):
                errors.append(field_errors.invalid("<nil>", None, _UNCHECKED))
            else:
                from cluster.api.structural_schema.cel_rules import evaluate  # few definitions have rules

                errors += evaluate(self.schema, obj, old)
        return errors

    def _status_errors(self, obj: Object, old: Object) -> list[FieldError]:
        """Validate the status against its own subschema, and prefix the error paths with `status`."""
        schema = (self.schema.get("properties") or {}).get("status")
        if schema is None or "status" not in obj:
            return []
        errors = validate(schema, obj["status"], "", old.get("status"))
        return [
            FieldError(error.reason, "status" if error.field == "<nil>" else f"status.{error.field}", error.message)
            for error in errors
        ]

    def _scale_errors(self, obj: Object, *keys: str) -> list[FieldError]:
        if self.scale is None:
            return []
        errors: list[FieldError] = []
        for key in keys:
            path = self.scale.get(key) or ""
            try:
                number = nested_int(obj, path)
            except ValueError as error:
                errors.append(field_errors.invalid(path, 0, str(error)))
                continue
            if number is not None and number < 0:
                errors.append(field_errors.invalid(path, number, "should be a non-negative integer"))
            elif number is not None and number > _MAX_REPLICAS:
                detail = f"should be less than or equal to {_MAX_REPLICAS}"
                errors.append(field_errors.invalid(path, number, detail))
        return errors

    def is_selectable(self, name: str) -> bool:
        return f".{name}" in self.selectable

    def field_values(self, obj: Object) -> dict[str, str]:
        return {path.removeprefix("."): as_text(paths.find(path, obj)) for path in self.all_selectable}


def established(definition: Object) -> Object:
    """Return a copy of a CustomResourceDefinition with the status of an established CRD."""
    served: Object = copy_object(definition)
    served["spec"].setdefault("conversion", {"strategy": "None"})
    served["metadata"].update({"uid": f"built-in-{definition['metadata']['name']}", "generation": 1})
    conditions = [{"type": kind, "status": "True"} for kind in ("NamesAccepted", "Established")]
    served["status"] = {"acceptedNames": served["spec"]["names"], "conditions": conditions}
    return served


def nested_int(obj: Object, path: str) -> int | None:
    """Return the integer at a path such as `.spec.replicas`, or None. Raises ValueError for another type."""
    value: Any = obj
    for name in paths.simple_names(path):
        if not isinstance(value, dict):
            shown, kind = orjson.dumps(value).decode().strip('"'), _GO_TYPES[type_name(value)]
            raise ValueError(f"{path} accessor error: {shown} is of the type {kind}, expected map[string]interface{{}}")
        value = value.get(name)
        if value is None:
            return None
    if not isinstance(value, int) or isinstance(value, bool):
        shown = value if isinstance(value, str) else orjson.dumps(value).decode()
        raise ValueError(f"{path} accessor error: {shown} is of the type {_GO_TYPES[type_name(value)]}, expected int64")
    return value


def as_text(values: list[Any]) -> str:
    """Return the first value as a string: strings unchanged, other values as JSON, empty if there is none."""
    if not values or values[0] is None:
        return ""
    value = values[0]
    return value if isinstance(value, str) else orjson.dumps(value).decode()
