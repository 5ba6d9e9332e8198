"""Warnings for all API groups that workload_kinds.py does not cover."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from cluster.api.structural_schema import formats
from cluster.api.structural_schema.keywords import COMBINERS
from cluster.api.validation.rules import listed, mapping, text
from cluster.api.warnings import node_labels
from cluster.api.warnings.addresses import of_address, of_network
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object

_INGRESS_CLASS = "kubernetes.io/ingress.class"
_MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
_SLICE_CONTROLLERS = ("endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io")


def _network_policy(new: Object, old: Object | None) -> list[str]:
    warnings: list[str] = []
    spec = mapping(new, "spec")
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        for index, rule in enumerate(listed(spec, direction)):
            for number, peer in enumerate(listed(rule, peers)):
                block, path = mapping(peer, "ipBlock"), f"spec.{direction}[{index}].{peers}[{number}].ipBlock"
                if block:
                    warnings += of_network(f"{path}.cidr", text(block, "cidr"))
                for at, network in enumerate(listed(block, "except")):
                    warnings += of_network(f"{path}.except[{at}]", network)
    return warnings


def _ingress(new: Object, old: Object | None) -> list[str]:
    annotated = _INGRESS_CLASS in mapping(mapping(new, "metadata"), "annotations")
    if old is not None or not annotated or mapping(new, "spec").get("ingressClassName") is not None:
        return []
    return [f"annotation {quoted(_INGRESS_CLASS)} is deprecated, please use 'spec.ingressClassName' instead"]


def _ingress_status(new: Object, old: Object | None) -> list[str]:
    entries = listed(mapping(mapping(new, "status"), "loadBalancer"), "ingress")
    return [
        warning
        for index, entry in enumerate(entries)
        if text(entry, "ip")
        for warning in of_address(f"status.loadBalancer.ingress[{index}]", entry["ip"])
    ]


def _endpoint_slice(new: Object, old: Object | None) -> list[str]:
    warnings = []
    if old is None and new.get("addressType") == "FQDN":
        warnings.append("spec.addressType: FQDN endpoints are deprecated")
    if mapping(mapping(new, "metadata"), "labels").get(_MANAGED_BY) in _SLICE_CONTROLLERS:
        return warnings
    for index, endpoint in enumerate(listed(new, "endpoints")):
        for number, address in enumerate(listed(endpoint, "addresses")):
            warnings += of_address(f"endpoints[{index}].addresses[{number}]", address)
    return warnings


def _resource_slice(new: Object, old: Object | None) -> list[str]:
    driver = text(mapping(new, "spec"), "driver")
    if driver == driver.lower():
        return []
    return [f"spec.driver: driver names should be lowercase; {quoted(driver)} contains uppercase characters"]


def _csi_driver(new: Object, old: Object | None) -> list[str]:
    spec, requests = mapping(new, "spec"), listed(mapping(new, "spec"), "tokenRequests")
    if not requests or spec.get("serviceAccountTokenInSecrets") is not None:
        return []
    if old is not None and listed(mapping(old, "spec"), "tokenRequests") == requests:
        return []
    return [
        "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible "
        "logging of tokens in volume attributes"
    ]


def _storage_capacity(new: Object, old: Object | None) -> list[str]:
    selector = mapping(new, "nodeTopology")
    return node_labels.of_terms("nodeTopology", [selector], single=True) + [
        f"nodeTopology.matchLabels.{label}: {message}"
        for label in sorted(mapping(selector, "matchLabels"))
        if (message := node_labels.renamed(label))
    ]


def _storage_class(new: Object, old: Object | None) -> list[str]:
    return [
        f"allowedTopologies[{index}].matchLabelExpressions[{number}].key: {message}"
        for index, term in enumerate(listed(new, "allowedTopologies"))
        for number, expression in enumerate(listed(term, "matchLabelExpressions"))
        if (message := node_labels.renamed(text(expression, "key")))
    ]


def _runtime_class(new: Object, old: Object | None) -> list[str]:
    selector = mapping(mapping(new, "scheduling"), "nodeSelector")
    return [
        f"scheduling.nodeSelector: {message}" for label in sorted(selector) if (message := node_labels.renamed(label))
    ]


def _definition(new: Object, old: Object | None) -> list[str]:
    known = set(_unknown_formats(old or {}))
    return [f"unrecognized format {quoted(name)}" for name in _unknown_formats(new) if name not in known]


def _unknown_formats(definition: Object) -> list[str]:
    schemas: list[Any] = []
    for version in listed(mapping(definition, "spec"), "versions"):
        schema = mapping(mapping(version, "schema"), "openAPIV3Schema")
        if schema not in schemas:
            schemas.append(schema)
    return [name for schema in schemas for name in _formats(schema)]


def _formats(schema: Any) -> Iterator[str]:
    """Yield the unrecognized formats at any level of a schema."""
    if not isinstance(schema, dict):
        return
    name, kind = schema.get("format") or "", schema.get("type") or "string"
    numbers = {"integer": ("int32", "int64"), "number": ("float", "double")}
    if name and not (formats.is_known(name) if kind == "string" else name in numbers.get(kind, ())):
        yield name
    yield from _formats(schema.get("items"))
    for word in COMBINERS:
        for part in schema.get(word) or ():
            yield from _formats(part)
    yield from _formats(schema.get("not"))
    for part in (schema.get("properties") or {}).values():
        yield from _formats(part)
    yield from _formats(schema.get("additionalProperties"))


KINDS: Mapping[tuple[str, str], Callable[[Object, Object | None], list[str]]] = {
    ("networking.k8s.io", "NetworkPolicy"): _network_policy,
    ("networking.k8s.io", "Ingress"): _ingress,
    ("networking.k8s.io", "Ingress/status"): _ingress_status,
    ("discovery.k8s.io", "EndpointSlice"): _endpoint_slice,
    ("resource.k8s.io", "ResourceSlice"): _resource_slice,
    ("storage.k8s.io", "CSIDriver"): _csi_driver,
    ("storage.k8s.io", "CSIStorageCapacity"): _storage_capacity,
    ("storage.k8s.io", "StorageClass"): _storage_class,
    ("node.k8s.io", "RuntimeClass"): _runtime_class,
    ("apiextensions.k8s.io", "CustomResourceDefinition"): _definition,
}
