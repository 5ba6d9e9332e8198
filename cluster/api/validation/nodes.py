"""
Validation of Nodes and Namespaces.

Source: k8s.io/kubernetes, pkg/apis/core/validation.
"""

import re
from collections.abc import Sequence

from cluster.api.internal_types import shown
from cluster.api.validation.resource_amounts import check_amount
from cluster.api.validation.rules import Errors, cidr, listed, mapping, named, one_of, parsed_cidr, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_FEATURE = re.compile(r"[A-Z][A-Za-z0-9]*(/[A-Za-z0-9]+)*")
_FEATURE_ERROR = (
    "must start with an UpperCamelCase segment, with subsequent segments separated by '/' "
    "(e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes"
)
_STANDARD_FINALIZERS = ("kubernetes", "orphan", "foregroundDeletion")
_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")


def validate_node(node: Object) -> Errors:
    spec, status = mapping(node, "spec"), mapping(node, "status")
    errors = _check_taints("metadata.taints", listed(spec, "taints")) + _check_resources(status)
    errors += _check_features(listed(status, "declaredFeatures"))
    networks, path = listed(spec, "podCIDRs"), "spec.podCIDRs"
    for index, network in enumerate(networks):
        errors += cidr(f"{path}[{index}]", network)
    if len(networks) > 1:
        versions = {parsed.version for network in networks if (parsed := parsed_cidr(network)) is not None}
        if len(versions) < 2 or len(networks) > 2:
            detail = "may specify no more than one CIDR for each IP family"
            errors.append(field_errors.invalid(path, networks, detail))
    return errors


def _check_resources(status: Object) -> Errors:
    return [
        error
        for field in ("capacity", "allocatable")
        for name, amount in sorted(mapping(status, field).items())
        for error in check_amount(f"status.{field}.{name}", name, amount)
    ]


def _check_features(features: Sequence[str]) -> Errors:
    errors: Errors = []
    for index, feature in enumerate(features):
        field_path = f"status.declaredFeatures[{index}]"
        if not _FEATURE.fullmatch(feature):
            detail = f"invalid feature name {field_errors.quoted(feature)}: {_FEATURE_ERROR}"
            errors.append(field_errors.invalid(field_path, feature, detail))
        if index and feature == features[index - 1]:
            errors.append(field_errors.duplicate(field_path, feature))
        elif index and feature < features[index - 1]:
            errors.append(field_errors.invalid(field_path, feature, "list must be sorted alphabetically"))
    return errors


def _check_taints(path: str, taints: Sequence[Object]) -> Errors:
    errors: Errors = []
    seen: set[tuple[str, str]] = set()
    for index, taint in enumerate(taints):
        field_path, key, effect = f"{path}[{index}]", text(taint, "key"), text(taint, "effect")
        errors += named(f"{field_path}.key", key, names.qualified_name)
        if faults := names.label_value(text(taint, "value")):
            errors.append(field_errors.invalid(f"{field_path}.value", text(taint, "value"), ";".join(faults)))
        where_effect = f"{field_path}.effect"
        errors += one_of(where_effect, effect, _EFFECTS) if effect else [field_errors.required(where_effect)]
        if (key, effect) in seen:
            error = field_errors.duplicate(field_path, shown("core.Taint", taint))
            detail = f"{error.message}: taints must be unique by key and effect pair"
            errors.append(field_errors.FieldError(error.reason, field_path, detail))
        seen.add((key, effect))
    return errors


def validate_changed_node(new: Object, old: Object) -> Errors:
    """Validate an update of the main resource. Status updates use only `validate_node_update`."""
    return validate_node(new) + validate_node_update(new, old)


def validate_node_update(new: Object, old: Object) -> Errors:
    """Validate a Node update. The Pod CIDRs and the provider ID can be set only once."""
    spec, old_spec, status = mapping(new, "spec"), mapping(old, "spec"), mapping(new, "status")
    errors = _check_resources(status) + _check_features(listed(status, "declaredFeatures"))
    addresses = listed(status, "addresses")
    errors += [
        field_errors.duplicate(f"status.addresses[{index}]", shown("core.NodeAddress", addresses[index]))
        for index, _, is_repeated in with_repetitions(frozenset(address.items()) for address in addresses)
        if is_repeated
    ]
    before, after = listed(old_spec, "podCIDRs"), listed(spec, "podCIDRs")
    if before:
        detail = 'node updates may not change podCIDR except from "" to valid'
        changed = len(before) != len(after) or sum(a != b for a, b in zip(before, after, strict=True))
        errors += [field_errors.forbidden("spec.podCIDRs", detail)] * int(changed)
    if text(old_spec, "providerID") and text(old_spec, "providerID") != text(spec, "providerID"):
        detail = 'node updates may not change providerID except from "" to valid'
        errors.append(field_errors.forbidden("spec.providerID", detail))
    errors += _check_taints("metadata.taints", listed(spec, "taints"))
    if text(spec, "externalID") != text(old_spec, "externalID"):
        errors.append(field_errors.forbidden("spec.externalID", "may not be updated"))
    return errors


def validate_namespace(namespace: Object) -> Errors:
    return [
        error
        for finalizer in listed(mapping(namespace, "spec"), "finalizers")
        for error in _check_finalizer("spec.finalizers", finalizer)
    ]


def _check_finalizer(path: str, finalizer: str) -> Errors:
    errors = named(path, finalizer, names.qualified_name)
    if "/" not in finalizer and finalizer not in _STANDARD_FINALIZERS:
        detail = "name is neither a standard finalizer name nor is it fully qualified"
        errors.append(field_errors.invalid(path, finalizer, detail))
    return errors


def validate_namespace_update(new: Object, old: Object) -> Errors:
    """Accept the update: only a Namespace's metadata can change through the main resource."""
    return []


def validate_namespace_status(new: Object, old: Object) -> Errors:
    phase = text(mapping(new, "status"), "phase")
    deleting = mapping(new, "metadata").get("deletionTimestamp")
    if phase == ("Terminating" if deleting else "Active"):
        return []
    detail = (
        "may only be 'Terminating' if `deletionTimestamp` is not empty"
        if deleting
        else "may only be 'Active' if `deletionTimestamp` is empty"
    )
    return [field_errors.invalid("status.Phase", phase, detail)]


def validate_namespace_finalizers(new: Object, old: Object) -> Errors:
    return [
        error
        for index, finalizer in enumerate(listed(mapping(new, "spec"), "finalizers"))
        for error in _check_finalizer(f"spec.finalizers[{index}]", finalizer)
    ]
