"""
CEL device selectors: `device.attributes["gpu.example.com"].model == "A100"`.

Source: k8s.io/dynamic-resource-allocation, cel/compile.go.
"""

import functools
from dataclasses import replace
from typing import Any

from cluster.api.cel.environment import Environment
from cluster.api.cel.measures import read_quantity, read_semver
from cluster.api.cel.schema_types import SchemaTypes
from cluster.api.cel.values import EvaluationError
from cluster.machinery.objects import Object

_COST_LIMIT = 1_000_000
_ANY = {"x-kubernetes-preserve-unknown-fields": True}
_BY_DOMAIN = {"type": "object", "additionalProperties": {"type": "object", "additionalProperties": _ANY}}
_DEVICE = {
    "type": "object",
    "properties": {
        "driver": {"type": "string"},
        "allowMultipleAllocations": {"type": "boolean"},
        "attributes": _BY_DOMAIN,
        "capacity": _BY_DOMAIN,
    },
}


@functools.cache
def environment() -> Environment:
    types = SchemaTypes()
    return replace(types.typed({"device": types.add(_DEVICE, root=False)}), binds=True)


class _Domains(dict[str, dict[str, Any]]):
    """Attributes or capacities by domain. An unknown domain is an empty map."""

    def __missing__(self, key: str) -> dict[str, Any]:
        return {}

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str)


def selects(expression: str, driver: str, device: Object) -> bool:
    """Return whether the expression selects a ResourceSlice device. Raises CompileError or CelError."""
    value, _ = environment().compile(expression).evaluate({"device": _variable(driver, device)}, _COST_LIMIT)
    if not isinstance(value, bool):
        raise EvaluationError(f"CEL result of type {type(value).__name__} could not be converted to bool")
    return value


def _variable(driver: str, device: Object) -> Object:
    attributes, capacity = _Domains(), _Domains()
    for name, entry in (device.get("attributes") or {}).items():
        domain, key = qualified(name, driver)
        attributes.setdefault(domain, {})[key] = _attribute(entry)
    for name, entry in (device.get("capacity") or {}).items():
        domain, key = qualified(name, driver)
        capacity.setdefault(domain, {})[key] = read_quantity(entry["value"])
    return {
        "driver": driver,
        "allowMultipleAllocations": bool(device.get("allowMultipleAllocations")),
        "attributes": attributes,
        "capacity": capacity,
    }


def qualified(name: str, driver: str) -> tuple[str, str]:
    """Split a name into domain and ID. The domain defaults to the driver's name."""
    domain, slash, key = name.partition("/")
    return (domain, key) if slash else (driver, name)


def _attribute(attribute: Object) -> Any:
    """Convert a device attribute to a CEL value. Raises EvaluationError."""
    if "version" in attribute:
        return read_semver(attribute["version"])
    for kind in ("int", "bool", "string"):
        if kind in attribute:
            return attribute[kind]
    raise EvaluationError("unsupported attribute value")
