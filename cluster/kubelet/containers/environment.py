"""
Build a container's environment: env, envFrom, $(VAR) expansion, downward API and Service variables. No I/O.

The caller supplies the API objects. A missing one raises `MissingReference`, and the container waits with reason
CreateContainerConfigError, as upstream.
"""

import base64
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from decimal import ROUND_CEILING, Decimal
from types import MappingProxyType

from cluster.kubelet.pods.accessors import find_container
from cluster.kubelet.resources.requests_and_limits import limits_of, parse_amount, requests_of
from cluster.kubelet.size_budget import MEBIBYTE, SizeBudget
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object

MAX_EXPANDED = 6 * MEBIBYTE
"""The most that Linux passes to a program as arguments and environment."""
_REFERENCE = re.compile(r"\$(\$|\([^)]*\)?)?")


class MissingReference(Exception):
    """A ConfigMap, Secret, key or field that the pod refers to does not exist. The start is retried."""


@dataclass(frozen=True, slots=True)
class PodFacts:
    """Downward API values that are not in the Pod object."""

    host_ips: tuple[str, ...]
    pod_ips: tuple[str, ...]
    node_name: str
    node_allocatable: Mapping[str, int]
    """In millicores and bytes. Used in place of a missing limit."""


Lookup = Callable[[str], Object | None]
"""Name -> ConfigMap or Secret of the pod's namespace."""


Files = Mapping[tuple[str, str], Mapping[str, str]]
"""(volume, path) -> the variables in that file."""


def expand_all(words: Iterable[str], variables: Mapping[str, str]) -> list[str]:
    """Expand the words of a command. Raises TooLarge."""
    budget = SizeBudget("the expanded command", MAX_EXPANDED)
    return [expand(word, variables, budget) for word in words]


def referenced_names(text: str) -> set[str]:
    """Return the names in the $(NAME) references of a text."""
    return {body[1:-1] for body in _REFERENCE.findall(text) if body.endswith(")")}


def expand(text: str, variables: Mapping[str, str], budget: SizeBudget | None = None) -> str:
    """
    Expand $(NAME) references. $$ is a literal dollar sign, and unknown names are left unchanged.

    The inserted values count against `budget`. Raises TooLarge.
    """
    inserted = budget or SizeBudget("the expanded text", MAX_EXPANDED)

    def replace(match: re.Match[str]) -> str:
        body = match.group(1)
        if body is None:
            return "$"
        if body == "$":
            return "$"
        if not body.endswith(")"):  # the rest of the text, which has no references
            return match.group(0).replace("$$", "$")
        value = variables.get(body[1:-1], match.group(0))
        inserted.spend(len(value))
        return value

    return _REFERENCE.sub(replace, text)


def field_value(pod: Object, path: str, facts: PodFacts) -> str:
    """Resolve a downward API fieldRef. Raises MissingReference for an unsupported path."""
    metadata, spec = pod["metadata"], pod["spec"]
    match = re.fullmatch(r"metadata\.(labels|annotations)\['([^']+)'\]", path)
    if match:
        return str((metadata.get(match[1]) or {}).get(match[2], ""))
    match path:
        case "metadata.labels" | "metadata.annotations":
            return format_map(metadata.get(path[9:]) or {})
        case "metadata.name" | "metadata.namespace" | "metadata.uid":
            return str(metadata.get(path[9:], ""))
        case "spec.nodeName":
            return facts.node_name
        case "spec.serviceAccountName":
            return str(spec.get("serviceAccountName", ""))
        case "status.hostIP":
            return facts.host_ips[0] if facts.host_ips else ""
        case "status.hostIPs":
            return ",".join(facts.host_ips)
        case "status.podIP":
            return facts.pod_ips[0] if facts.pod_ips else ""
        case "status.podIPs":
            return ",".join(facts.pod_ips)
        case _:
            pass
    raise MissingReference(f"unsupported fieldPath: {path}")


def format_map(values: Mapping[str, str]) -> str:
    """Format a map as sorted `key="value"` lines."""
    return "\n".join(f"{key}={quoted(values[key])}" for key in sorted(values))


def resource_value(pod: Object, reference: Mapping[str, str], container: Object, facts: PodFacts) -> str:
    """Resolve a downward API resourceFieldRef, divided by its divisor and rounded up."""
    named = reference.get("containerName")
    if named:
        source = find_container(pod, named)
        if source is None:
            raise MissingReference(f"container {named} not found")
        container = source.spec
    kind, _, resource = reference["resource"].partition(".")
    value = (limits_of if kind == "limits" else requests_of)(container).get(resource, 0)
    if not value and kind == "limits" and not resource.startswith("hugepages-"):
        value = limits_of(pod["spec"]).get(resource) or facts.node_allocatable.get(resource, 0)
    exact = Decimal(value) / 1000 if resource == "cpu" else Decimal(value)
    divisor = parse_amount(reference.get("divisor") or "1") or Decimal(1)
    quotient = exact / divisor
    return str(quotient.to_integral_value(ROUND_CEILING).quantize(Decimal(1)))


def decode_secret(secret: Object, key: str) -> bytes | None:
    value = (secret.get("data") or {}).get(key)
    return None if value is None else base64.b64decode(value)


def _from_source(source: Object, config_maps: Lookup, secrets: Lookup, budget: SizeBudget) -> dict[str, str]:
    prefix = source.get("prefix") or ""
    for field, lookup, noun in (("configMapRef", config_maps, "configmap"), ("secretRef", secrets, "secret")):
        reference = source.get(field)
        if not reference:
            continue
        source_object = lookup(reference["name"])
        if source_object is None:
            if reference.get("optional"):
                return {}
            raise MissingReference(f'{noun} "{reference["name"]}" not found')
        data = source_object.get("data") or {}
        if field == "secretRef":
            data = {k: base64.b64decode(v).decode(errors="surrogateescape") for k, v in data.items()}
        budget.spend(sum(len(prefix) + len(key) + len(value) for key, value in data.items()))
        return {prefix + key: value for key, value in data.items()}
    return {}


def _value_from(
    source: Object,
    pod: Object,
    container: Object,
    facts: PodFacts,
    config_maps: Lookup,
    secrets: Lookup,
    files: Files,
) -> str | None:
    """Resolve one valueFrom. Return None for a missing optional key, which omits the variable."""
    if reference := source.get("fieldRef"):
        return field_value(pod, reference["fieldPath"], facts)
    if reference := source.get("resourceFieldRef"):
        return resource_value(pod, reference, container, facts)
    namespace = pod["metadata"]["namespace"]
    if reference := source.get("configMapKeyRef"):
        source_object = config_maps(reference["name"])
        if source_object is None and not reference.get("optional"):
            raise MissingReference(f'configmap "{reference["name"]}" not found')
        value = ((source_object or {}).get("data") or {}).get(reference["key"])
        if value is None and not reference.get("optional"):
            raise MissingReference(f"couldn't find key {reference['key']} in ConfigMap {namespace}/{reference['name']}")
        return None if value is None else str(value)
    if reference := source.get("secretKeyRef"):
        source_object = secrets(reference["name"])
        if source_object is None and not reference.get("optional"):
            raise MissingReference(f'secret "{reference["name"]}" not found')
        raw = decode_secret(source_object, reference["key"]) if source_object else None
        if raw is None and not reference.get("optional"):
            raise MissingReference(f"couldn't find key {reference['key']} in Secret {namespace}/{reference['name']}")
        return None if raw is None else raw.decode(errors="surrogateescape")
    if reference := source.get("fileKeyRef"):
        text = files[reference["volumeName"], reference["path"]].get(reference["key"])
        if not text and not reference.get("optional"):
            raise MissingReference(f'environment variable key "{reference["key"]}" not found in {reference["path"]}')
        return text or None
    raise MissingReference("env entry has a valueFrom without a source")


def container_environment(
    pod: Object,
    container: Object,
    facts: PodFacts,
    *,
    services: Mapping[str, str],
    config_maps: Lookup,
    secrets: Lookup,
    files: Files = MappingProxyType({}),
) -> dict[str, str]:
    """
    Return all variables of a container. As upstream, env overrides envFrom, which overrides Service variables.

    Raises MissingReference if something that the pod refers to does not exist, or TooLarge.
    """
    budget = SizeBudget("the container's environment", MAX_EXPANDED)
    from_sources: dict[str, str] = {}
    for source in container.get("envFrom") or ():
        from_sources.update(_from_source(source, config_maps, secrets, budget))
    named: dict[str, str] = {}
    scope = {**services, **from_sources}
    for entry in container.get("env") or ():
        if entry.get("valueFrom"):
            value = _value_from(entry["valueFrom"], pod, container, facts, config_maps, secrets, files)
            if value is None:
                continue
            budget.spend(len(value))
        else:
            value = expand(str(entry.get("value") or ""), scope, budget)
        named[entry["name"]] = scope[entry["name"]] = value
    # Upstream: a service variable never overrides what the pod itself sets.
    return {**services, **from_sources, **named}


def _variable_name(text: str) -> str:
    return text.upper().replace("-", "_")


def service_variables(services: Iterable[Object], namespace: str, *, links: bool) -> dict[str, str]:
    """
    Return the Service variables, such as REDIS_SERVICE_HOST.

    The default/kubernetes Service is always included, and Services in the pod's namespace only with enableServiceLinks.
    Headless Services have no variables.
    """
    chosen: dict[str, Object] = {}
    for service in services:
        metadata, spec = service["metadata"], service["spec"]
        if spec.get("clusterIP") in (None, "", "None") or spec.get("type") == "ExternalName":
            continue
        is_master = metadata["namespace"] == "default" and metadata["name"] == "kubernetes"
        in_namespace = metadata["namespace"] == namespace and links
        if in_namespace or (is_master and metadata["name"] not in chosen):
            chosen[metadata["name"]] = service
    variables: dict[str, str] = {}
    for name in sorted(chosen):
        variables.update(_one_service(name, chosen[name]["spec"]))
    return variables


def _one_service(name: str, spec: Object) -> dict[str, str]:
    address, ports = str(spec["clusterIP"]), spec.get("ports") or ()
    if not ports:
        return {}
    prefix = _variable_name(name)
    variables = {f"{prefix}_SERVICE_HOST": address, f"{prefix}_SERVICE_PORT": str(ports[0]["port"])}
    for port in ports:
        if port.get("name"):
            variables[f"{prefix}_SERVICE_PORT_{_variable_name(port['name'])}"] = str(port["port"])
    shown = f"[{address}]" if ":" in address else address
    for index, port in enumerate(ports):
        protocol = (port.get("protocol") or "TCP").upper()
        url = f"{protocol.lower()}://{shown}:{port['port']}"
        if index == 0:
            variables[f"{prefix}_PORT"] = url
        stem = f"{prefix}_PORT_{port['port']}_{protocol}"
        variables |= {
            stem: url,
            f"{stem}_PROTO": protocol.lower(),
            f"{stem}_PORT": str(port["port"]),
            f"{stem}_ADDR": address,
        }
    return variables
