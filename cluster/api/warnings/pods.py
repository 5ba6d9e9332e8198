"""Warnings for Pods and Pod templates."""

from collections.abc import Iterable, Iterator

from cluster.api.pod_spec_key import pod_spec_key
from cluster.api.warnings import node_labels
from cluster.api.warnings.addresses import of_address
from cluster.api.warnings.mounted_paths import overlapping
from cluster.machinery.field_errors import quoted
from cluster.machinery.memo import KIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

_ANNOTATIONS = {
    "scheduler.alpha.kubernetes.io/critical-pod": 'non-functional in v1.16+; use the "priorityClassName" field instead',
    "security.alpha.kubernetes.io/sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
    "security.alpha.kubernetes.io/unsafe-sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
}
_VOLUMES = {
    "photonPersistentDisk": "photonPersistentDisk: deprecated in v1.11, non-functional in v1.16+",
    "gitRepo": "gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
    "scaleIO": "scaleIO: deprecated in v1.16, non-functional in v1.22+",
    "flocker": "flocker: deprecated in v1.22, non-functional in v1.25+",
    "storageos": "storageOS: deprecated in v1.22, non-functional in v1.25+",
    "quobyte": "quobyte: deprecated in v1.22, non-functional in v1.25+",
    "glusterfs": "glusterfs: deprecated in v1.25, non-functional in v1.26+",
    "cephfs": "cephfs: deprecated in v1.28, non-functional in v1.31+",
    "rbd": "rbd: deprecated in v1.28, non-functional in v1.31+",
}
_COMPARED_PORTS = 10
"""The number of earlier definitions of a port that each later one is compared with."""
_SECCOMP_OF_POD = "seccomp.security.alpha.kubernetes.io/pod"
_SECCOMP_OF_CONTAINER = "container.seccomp.security.alpha.kubernetes.io/"
_APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_NO_SELECTOR = "a null labelSelector results in matching no pod"
_REQUIRED, _PREFERRED = (
    "requiredDuringSchedulingIgnoredDuringExecution",
    "preferredDuringSchedulingIgnoredDuringExecution",
)
_specs_without_warnings: Memo[bytes | None, bool] = Memo("pod_specs_without_warnings", 512 * KIB)


def of_pods(path: str, metadata: Object, spec: Object) -> list[str]:
    """Return the warnings for a Pod or template. `path` is the template's path with a trailing dot, or empty."""
    annotations, key = metadata.get("annotations") or {}, pod_spec_key(spec)
    if _specs_without_warnings.get(key):
        return _of_annotations(path, annotations) + _of_profiles(path, annotations, spec) if annotations else []
    warnings = _of_pod(path, annotations, spec)
    if not warnings:
        _specs_without_warnings.put(key, True)
    return warnings


def _of_annotations(path: str, annotations: Object) -> list[str]:
    return [f"{path}metadata.annotations[{key}]: {text}" for key, text in _ANNOTATIONS.items() if key in annotations]


def _of_pod(path: str, annotations: Object, spec: Object) -> list[str]:
    warnings: list[str] = []
    selected = ((key, node_labels.renamed(key)) for key in sorted(spec.get("nodeSelector") or ()))
    warnings += [f"{path}spec.nodeSelector[{key}]: {text}" for key, text in selected if text]
    affinity = spec.get("affinity")
    if affinity:
        warnings += _of_node_affinity(f"{path}spec.affinity.nodeAffinity", affinity.get("nodeAffinity") or {})
    for index, constraint in enumerate(spec.get("topologySpreadConstraints") or ()):
        field_path, key = f"{path}spec.topologySpreadConstraints[{index}]", constraint.get("topologyKey") or ""
        if text := node_labels.renamed(key):
            warnings.append(f"{field_path}.topologyKey: {key} is {text}")
        if constraint.get("labelSelector") is None:
            warnings.append(f"{field_path}.labelSelector: {_NO_SELECTOR}")
    if annotations:
        warnings += _of_annotations(path, annotations)
    warnings += _of_volumes(f"{path}spec.volumes", spec.get("volumes") or ())
    warnings += _repeated(f"{path}spec.hostAliases", spec.get("hostAliases") or (), "ip")
    secrets = spec.get("imagePullSecrets") or ()
    warnings += _repeated(f"{path}spec.imagePullSecrets", secrets, "name")
    warnings += [
        f'{path}spec.imagePullSecrets[{index}].name: invalid empty name ""'
        for index, secret in enumerate(secrets)
        if not secret.get("name")
    ]
    if overhead := spec.get("overhead"):
        warnings += _fractions(f"{path}spec.overhead", overhead)
    if annotations:
        warnings += _of_profiles(path, annotations, spec)
    containers = list(_containers(spec))
    for field_path, container in containers:
        if resources := container.get("resources"):
            for key in ("limits", "requests"):
                warnings += _fractions(f"{path}spec.{field_path}.resources.{key}", resources.get(key) or {})
        if len(variables := container.get("env") or ()) > 1:
            warnings += _hidden(f"{path}spec.{field_path}.env", variables)
    warnings += _of_ports(f"{path}spec.", containers)
    if (spec.get("terminationGracePeriodSeconds") or 0) < 0:
        text = "must be >= 0; negative values are invalid and will be treated as 1"
        warnings.append(f"{path}spec.terminationGracePeriodSeconds: {text}")
    for key in ("podAffinity", "podAntiAffinity"):
        if affinity and affinity.get(key):
            warnings += _of_pod_affinity(f"{path}spec.affinity.{key}", affinity[key])
    for index, server in enumerate((spec.get("dnsConfig") or {}).get("nameservers") or ()):
        warnings += of_address(f"{path}spec.dnsConfig.nameservers[{index}]", server)
    for index, alias in enumerate(spec.get("hostAliases") or ()):
        warnings += of_address(f"{path}spec.hostAliases[{index}].ip", alias.get("ip") or "")
    return warnings


def _containers(spec: Object) -> Iterator[tuple[str, Object]]:
    for key in ("initContainers", "containers", "ephemeralContainers"):
        for index, container in enumerate(spec.get(key) or ()):
            yield f"{key}[{index}]", container


def _of_node_affinity(path: str, affinity: Object) -> list[str]:
    terms = (affinity.get(_REQUIRED) or {}).get("nodeSelectorTerms") or ()
    warnings = node_labels.of_terms(f"{path}.{_REQUIRED}.nodeSelectorTerms", terms)
    return warnings + node_labels.of_terms(f"{path}.{_PREFERRED}", affinity.get(_PREFERRED) or (), preferred=True)


def _of_pod_affinity(path: str, affinity: Object) -> list[str]:
    warnings = [
        f"{path}.{_REQUIRED}[{index}].labelSelector: {_NO_SELECTOR}"
        for index, term in enumerate(affinity.get(_REQUIRED) or ())
        if term.get("labelSelector") is None
    ]
    return warnings + [
        f"{path}.{_PREFERRED}[{index}].podAffinityTerm.labelSelector: {_NO_SELECTOR}"
        for index, term in enumerate(affinity.get(_PREFERRED) or ())
        if (term.get("podAffinityTerm") or {}).get("labelSelector") is None
    ]


def _of_volumes(path: str, volumes: Iterable[Object]) -> list[str]:
    warnings: list[str] = []
    for index, volume in enumerate(volumes):
        warnings += [f"{path}[{index}].{text}" for key, text in _VOLUMES.items() if key in volume]
        claim = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
        if claim:
            warnings += of_claim_spec(f"{path}[{index}].ephemeral.volumeClaimTemplate.spec", claim.get("spec") or {})
    return warnings + overlapping(volumes)


def of_claim_spec(path: str, spec: Object) -> list[str]:
    resources = spec.get("resources") or {}
    return [
        text
        for key in ("requests", "limits")
        for text in _fractions(f"{path}.resources.{key}", resources.get(key) or {}, ("storage",))
    ]


def _fractions(path: str, amounts: Object, names: Iterable[str] = ("memory", "ephemeral-storage")) -> list[str]:
    """Warn about fractional byte values."""
    return [
        f"{path}[{name}]: fractional byte value {quoted(amount)} is invalid, must be an integer"
        for name in names
        if (amount := amounts.get(name)) is not None and amount[-1:] in "mun" and Quantity.parse(amount).milli % 1000
    ]


def _repeated(path: str, items: Iterable[Object], key: str) -> list[str]:
    warnings = []
    seen: set[str] = set()
    for index, item in enumerate(items):
        value = item.get(key) or ""
        if value in seen:
            warnings.append(f"{path}[{index}].{key}: duplicate {key} {quoted(value)}")
        seen.add(value)
    return warnings


def _of_profiles(path: str, annotations: Object, spec: Object) -> list[str]:
    """Warn about security profile annotations that fields have replaced."""
    warnings = []
    pod_context, field_path = spec.get("securityContext") or {}, f"{path}metadata.annotations"
    if _SECCOMP_OF_POD in annotations and pod_context.get("seccompProfile") is None:
        warnings.append(
            f'{field_path}[{_SECCOMP_OF_POD}]: non-functional in v1.27+; use the "seccompProfile" field instead'
        )
    for _, container in _containers(spec):
        context, name = container.get("securityContext") or {}, container.get("name") or ""
        key = _SECCOMP_OF_CONTAINER + name
        if key in annotations and context.get("seccompProfile") is None:
            warnings.append(f'{field_path}[{key}]: non-functional in v1.27+; use the "seccompProfile" field instead')
        key = _APP_ARMOR + name
        profile = context.get("appArmorProfile") or pod_context.get("appArmorProfile")
        if key in annotations and profile is None:
            warnings.append(f'{field_path}[{key}]: deprecated since v1.30; use the "appArmorProfile" field instead')
    return warnings


def _hidden(path: str, variables: Iterable[Object]) -> list[str]:
    """Warn about a variable that hides an earlier definition without referring to it."""
    warnings = []
    seen: set[str] = set()
    for index, variable in enumerate(variables):
        name, value = variable.get("name") or "", variable.get("value") or ""
        reference = f"$({name})"
        if name not in seen:
            seen.add(name)
        elif variable.get("valueFrom") is not None or value == reference or reference not in value:
            text = f"hides previous definition of {quoted(name)}, which may be dropped when using apply"
            warnings.append(f"{path}[{index}]: {text}")
    return warnings


def _of_ports(path: str, containers: Iterable[tuple[str, Object]]) -> list[str]:
    warnings: list[str] = []
    names: dict[str, str] = {}
    by_name: list[str] = []
    ports: dict[tuple[int, str], list[tuple[str, Object]]] = {}
    for container_path, container in containers:
        for index, port in enumerate(container.get("ports") or ()):
            field_path = f"{path}{container_path}.ports[{index}]"
            if port.get("hostIP") and not port.get("hostPort"):
                warnings.append(f"{field_path}: hostIP set without hostPort: {_go_port(port)}")
            others = ports.setdefault((port.get("containerPort") or 0, port.get("protocol") or ""), [])
            warnings += [text for other in others if (text := _clash(field_path, port, *other))]
            if len(others) < _COMPARED_PORTS:
                others.append((field_path, port))
            name = port.get("name")
            if name and name in names:
                first = names[name]
                text = f"duplicate port name {quoted(name)} with {first}"
                by_name.append(f"{field_path}: {text}, services and probes that select ports by name will use {first}")
            elif name:
                names[name] = field_path
    return warnings + by_name


def _clash(field_path: str, port: Object, other_path: str, other: Object) -> str:
    (address, number), (its_address, its_number) = (
        (entry.get("hostIP") or "", entry.get("hostPort") or 0) for entry in (port, other)
    )
    if (address, number) == (its_address, its_number):
        return f"{field_path}: duplicate port definition with {other_path}"
    if not number or not its_number:
        return f"{field_path}: overlapping port definition with {other_path}"
    if number == its_number and bool(address) != bool(its_address):
        return f"{field_path}: dangerously ambiguous port definition with {other_path}"
    return ""


def _go_port(port: Object) -> str:
    fields = (
        ("Name", "name", ""),
        ("HostPort", "hostPort", 0),
        ("ContainerPort", "containerPort", 0),
        ("Protocol", "protocol", ""),
        ("HostIP", "hostIP", ""),
    )
    return "{" + " ".join(f"{name}:{port.get(key) or zero}" for name, key, zero in fields) + "}"
