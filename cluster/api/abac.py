"""The format of ABAC policy files, which the provisioner checks and the API server enforces. Pure."""

import json
from dataclasses import dataclass

ABAC_VERSION = "abac.authorization.kubernetes.io/v1beta1"


@dataclass(frozen=True, slots=True)
class AbacPolicy:
    """One line of an ABAC policy file (abac.authorization.kubernetes.io/v1beta1)."""

    user: str = ""
    group: str = ""
    readonly: bool = False
    api_group: str = ""
    resource: str = ""
    namespace: str = ""
    non_resource_path: str = ""


def parse_abac_policies(text: str) -> list[AbacPolicy]:
    """Parse one JSON object from each line that is not a comment. Raises ValueError with the line's number."""
    policies = []
    for number, line in enumerate(map(str.strip, text.split("\n")), 1):
        if not line or line.startswith("#"):
            continue
        try:
            policies.append(_abac_policy(json.loads(line)))
        except ValueError as error:
            why = f"invalid JSON ({error.msg})" if isinstance(error, json.JSONDecodeError) else error
            raise ValueError(f"line {number}: {why}; expected one ABAC v1beta1 Policy per line") from error
    return policies


_ABAC_FIELDS = {
    "user": "user",
    "group": "group",
    "apiGroup": "api_group",
    "resource": "resource",
    "namespace": "namespace",
    "nonResourcePath": "non_resource_path",
}


def _abac_policy(value: object) -> AbacPolicy:
    """Parse a policy strictly, so that a typo cannot grant more than intended. Raises ValueError."""
    if not isinstance(value, dict) or value.get("kind") != "Policy":
        kind = value.get("kind") if isinstance(value, dict) else value
        raise ValueError(f"kind is {kind!r}, expected 'Policy'")
    if value.get("apiVersion") != ABAC_VERSION:
        raise ValueError(f"apiVersion is {value.get('apiVersion')!r}, expected {ABAC_VERSION!r}")
    spec = value.get("spec")
    if not isinstance(spec, dict):
        raise ValueError("spec is not an object")
    if unknown := sorted(spec.keys() - _ABAC_FIELDS.keys() - {"readonly"}):
        raise ValueError(f"unknown field {unknown[0]!r}")
    strings = {attribute: spec.get(name, "") for name, attribute in _ABAC_FIELDS.items()}
    if bad_fields := [name for name, attribute in _ABAC_FIELDS.items() if not isinstance(strings[attribute], str)]:
        raise ValueError(f"{bad_fields[0]} is {spec[bad_fields[0]]!r}, expected a string")
    readonly = spec.get("readonly", False)
    if not isinstance(readonly, bool):
        raise ValueError(f"readonly is {readonly!r}, expected true or false")
    return AbacPolicy(readonly=readonly, **strings)
