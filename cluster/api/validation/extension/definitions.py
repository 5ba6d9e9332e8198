"""
Validation of CustomResourceDefinitions.

Upstream validates its internal form, in which fields that are identical in all versions move to the top level of the
spec, so errors use those paths. Source: k8s.io/apiextensions-apiserver, pkg/apis/apiextensions/validation and
v1/conversion.go.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.api.internal_types import shown
from cluster.api.structural_schema.structure import validate_schema
from cluster.api.validation.extension import definition_parts as parts
from cluster.api.validation.rules import Errors, immutable, listed, mapping, text
from cluster.machinery import field_errors, names
from cluster.machinery.json_values import json_key
from cluster.machinery.objects import Object

APPROVAL = "api-approved.kubernetes.io"
_PROTECTED = ("k8s.io", "kubernetes.io")
_SHARED = ("schema", "subresources", "additionalPrinterColumns", "selectableFields")


@dataclass(frozen=True, slots=True)
class _InternalVersions:
    """A CRD's versions in upstream's internal form."""

    shared: Mapping[str, Any]
    """The fields that are identical in all versions."""
    versions: Sequence[Object]
    """The remaining fields of each version."""

    def has_status(self, version: Object | None = None) -> bool:
        """Return whether this version, or any version if None, has the status subresource."""
        own = self.versions if version is None else [version]
        subresources_per_version = [self.shared.get("subresources"), *(entry.get("subresources") for entry in own)]
        return any(
            isinstance(subresources, dict) and subresources.get("status") is not None
            for subresources in subresources_per_version
        )


def _to_internal(versions: Sequence[Object]) -> _InternalVersions:
    shared = {
        key: versions[0].get(key)
        for key in _SHARED
        if versions and len({json_key(version.get(key)) for version in versions}) == 1
    }
    return _InternalVersions(
        shared, [{key: value for key, value in version.items() if key not in shared} for version in versions]
    )


def validate_definition(definition: Object) -> Errors:
    spec, metadata = mapping(definition, "spec"), mapping(definition, "metadata")
    wanted = mapping(spec, "names")
    errors: Errors = []
    if text(metadata, "name") not in ("", f"{text(wanted, 'plural')}.{text(spec, 'group')}"):
        detail = 'must be spec.names.plural+"."+spec.group'
        errors.append(field_errors.invalid("metadata.name", text(metadata, "name"), detail))
    return errors + _check_spec(spec) + _check_status(definition)


def validate_definition_create(definition: Object) -> Errors:
    return validate_definition(definition) + _check_approval(definition) + _check_preserving(definition)


def validate_definition_update(new: Object, old: Object) -> Errors:
    after, before = mapping(new, "spec"), mapping(old, "spec")
    errors = _check_spec(after) + parts.validate_bundle_update(new, old)
    if parts.is_established(old):
        errors += immutable("spec.scope", after.get("scope"), before.get("scope"))
        errors += immutable(
            "spec.names.kind", mapping(after, "names").get("kind"), mapping(before, "names").get("kind")
        )
    errors += immutable("spec.group", after.get("group"), before.get("group"))
    plural = [mapping(spec, "names").get("plural") for spec in (after, before)]
    errors += immutable("spec.names.plural", *plural) + _check_status(new)
    annotations = [mapping(mapping(definition, "metadata"), "annotations").get(APPROVAL) for definition in (new, old)]
    if annotations[0] != annotations[1]:
        errors += _check_approval(new)
    return errors if before.get("preserveUnknownFields") else errors + _check_preserving(new)


def validate_definition_status(new: Object, old: Object) -> Errors:
    return parts.check_names("status.acceptedNames", mapping(mapping(new, "status"), "acceptedNames"))


def _check_spec(spec: Object) -> Errors:
    errors = _check_group(text(spec, "group")) + parts.choice(
        "spec.scope", text(spec, "scope"), ("Cluster", "Namespaced")
    )
    internal = _to_internal(listed(spec, "versions"))
    if (internal.shared.get("schema") or {}).get("openAPIV3Schema") is None:
        errors += [
            field_errors.required(f"spec.versions[{index}].schema.openAPIV3Schema")
            for index, version in enumerate(internal.versions)
            if mapping(version, "schema").get("openAPIV3Schema") is None
        ]
    for index, version in enumerate(internal.versions):
        path = f"spec.versions[{index}]"
        errors += _check_version_name(f"{path}.name", text(version, "name"))
        errors += parts.check_deprecation(path, version)
        errors += _check_contents(path, version, "schema", status=internal.has_status(version))
    errors += _check_versions(internal, given=spec.get("versions") is not None)
    wanted = mapping(spec, "names")
    errors += [
        field_errors.required(f"spec.names.{key}")
        for key in ("plural", "singular", "kind", "listKind")
        if not text(wanted, key)
    ]
    errors += parts.check_names("spec.names", wanted)
    errors += _check_contents("spec", internal.shared, "validation", status=internal.has_status())
    return errors + parts.check_conversion(mapping(spec, "conversion"))


def _check_contents(path: str, holder: Mapping[str, Any], schema_name: str, *, status: bool) -> Errors:
    """Validate the fields that can appear either per version or at the top level."""
    schema = (holder.get("schema") or {}).get("openAPIV3Schema")
    errors: Errors = []
    if schema is not None:
        errors += validate_schema(schema, f"{path}.{schema_name}.openAPIV3Schema", status=status)
    errors += parts.check_scale(f"{path}.subresources.scale", (holder.get("subresources") or {}).get("scale"))
    for index, column in enumerate(holder.get("additionalPrinterColumns") or ()):
        errors += parts.check_column(f"{path}.additionalPrinterColumns[{index}]", column)
    if not (selectable := holder.get("selectableFields")):
        return errors
    if schema is not None:
        return errors + parts.check_selectable(f"{path}.selectableFields", selectable, schema)
    detail = "may only be set when validations.schema is included"
    if path != "spec":
        detail = "may only be set when `version.schema.openAPIV3Schema` is not included"
    return [*errors, field_errors.invalid(f"{path}.selectableFields", "", detail)]


def _check_group(group: str) -> Errors:
    if not group:
        return [field_errors.required("spec.group")]
    if errors := names.dns_subdomain(group):
        return [field_errors.invalid("spec.group", group, ",".join(errors))]
    return (
        [] if "." in group else [field_errors.invalid("spec.group", group, "should be a domain with at least one dot")]
    )


def _check_version_name(path: str, name: str) -> Errors:
    errors = names.dns_1035_label(name)
    return [field_errors.invalid(path, name, ",".join(errors))] if errors else []


def _check_versions(internal: _InternalVersions, *, given: bool) -> Errors:
    errors: Errors = []
    value = shown("[]apiextensions.CustomResourceDefinitionVersion", list(internal.versions) if given else None)
    called = [text(version, "name") for version in internal.versions]
    if len(set(called)) != len(called):
        errors.append(field_errors.invalid("spec.versions", value, "must contain unique version names"))
    if sum(bool(version.get("storage")) for version in internal.versions) != 1:
        detail = "must have exactly one version marked as storage version"
        errors.append(field_errors.invalid("spec.versions", value, detail))
    return errors + (_check_version_name("spec.version", called[0]) if called and called[0] else [])


def _check_status(definition: Object) -> Errors:
    status = mapping(definition, "status")
    errors = parts.check_names("status.acceptedNames", mapping(status, "acceptedNames"))
    path, stored = "status.storedVersions", listed(status, "storedVersions")
    versions = listed(mapping(definition, "spec"), "versions")
    if not stored:
        return [
            *errors,
            field_errors.invalid(path, status.get("storedVersions"), "must have at least one stored version"),
        ]
    unseen = {name: index for index, name in enumerate(stored)}
    for version in versions:
        name = text(version, "name")
        if unseen.pop(name, None) is None and version.get("storage"):
            errors.append(field_errors.invalid(path, stored, f"must have the storage version {name}"))
    for name, index in unseen.items():
        detail = (
            f"missing from spec.versions; {name} was previously a storage version, and must remain in "
            f"spec.versions until a storage migration ensures no data remains persisted in {name} and removes "
            f"{name} from status.storedVersions"
        )
        errors.append(field_errors.invalid(f"{path}[{index}]", name, detail))
    return errors


def _check_preserving(definition: Object) -> Errors:
    if not mapping(definition, "spec").get("preserveUnknownFields"):
        return []
    detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead"
    return [field_errors.invalid("spec.preserveUnknownFields", True, detail)]


def _check_approval(definition: Object) -> Errors:
    """Require the API approval annotation for groups of the Kubernetes project."""
    group = text(mapping(definition, "spec"), "group")
    if not any(group == suffix or group.endswith(f".{suffix}") for suffix in _PROTECTED):
        return []
    value = mapping(mapping(definition, "metadata"), "annotations").get(APPROVAL) or ""
    path = f"metadata.annotations[{APPROVAL}]"
    if not value:
        detail = (
            f'protected groups must have approval annotation "{APPROVAL}", '
            "see https://github.com/kubernetes/enhancements/pull/1111"
        )
        return [field_errors.required(path, detail)]
    if value.startswith(("https://", "http://", "unapproved")):
        return []
    detail = (
        f'protected groups must have approval annotation "{APPROVAL}" with either a URL or a reason starting with '
        '"unapproved", see https://github.com/kubernetes/enhancements/pull/1111'
    )
    return [field_errors.invalid(path, value, detail)]
