"""
Validation of containers: regular, init and ephemeral ones.

Source: k8s.io/kubernetes, pkg/apis/core/validation (validateContainerCommon and its callers), in its order.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.internal_types import shown
from cluster.api.validation.pods.environment import validate_environment
from cluster.api.validation.pods.probes import validate_lifecycle, validate_probes
from cluster.api.validation.pods.security_context import validate_container_context
from cluster.api.validation.pods.volume_mounts import validate_mounts
from cluster.api.validation.resource_amounts import validate_requirements
from cluster.api.validation.rules import Errors, listed, named, one_of, port_name, port_number, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

PROTOCOLS = ("SCTP", "TCP", "UDP")
PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_RESTARTS = ("Always", "Never", "OnFailure")
_NO_SIDECAR = "may not be set for init containers without restartPolicy=Always"
_EPHEMERAL = "cannot be set for an Ephemeral Container"
_EPHEMERAL_FORBIDDEN = (
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
)
_MAX_RULES, _MAX_EXIT_CODES = 20, 255


@dataclass(slots=True)
class PodFacts:
    """The Pod-level values that container validation depends on."""

    volumes: Mapping[str, Object]
    claims: frozenset[str]
    """Names of the pod's resource claims."""
    restart_policy: str
    grace_seconds: int | None
    host_users: bool
    seen: set[str] = field(default_factory=set)
    """The container names seen so far."""


def validate_containers(spec: Object, path: str, pod: PodFacts) -> Errors:
    """The containers, init containers and ephemeral containers of one pod spec."""
    containers = listed(spec, "containers")
    errors: Errors = [] if containers else [field_errors.required(f"{path}.containers")]
    for index, container in enumerate(containers):
        field_path = f"{path}.containers[{index}]"
        errors += _check_common(field_path, container, pod)
        name = text(container, "name")
        if name in pod.seen:
            errors.append(field_errors.duplicate(f"{field_path}.name", name))
        pod.seen.add(name)
        errors += _check_running(field_path, container, pod)
        if container.get("restartPolicy") is not None or container.get("restartPolicyRules"):
            errors += _check_restart_policy(field_path, container)
    errors += _check_host_ports(containers, f"{path}.containers")
    for index, container in enumerate(listed(spec, "initContainers")):
        errors += _check_init_container(f"{path}.initContainers", index, container, pod)
    regular = frozenset(pod.seen)
    for index, container in enumerate(listed(spec, "ephemeralContainers")):
        errors += _check_ephemeral(f"{path}.ephemeralContainers[{index}]", container, pod, regular)
    return errors


def _check_running(path: str, container: Object, pod: PodFacts) -> Errors:
    errors: Errors = []
    if container.get("lifecycle") is not None:
        errors += validate_lifecycle(f"{path}.lifecycle", container["lifecycle"], pod.grace_seconds)
    return errors + validate_probes(path, container, pod.grace_seconds)


def _check_common(path: str, container: Object, pod: PodFacts) -> Errors:
    name = text(container, "name")
    errors = named(f"{path}.name", name, names.dns_label) if name else [field_errors.required(f"{path}.name")]
    if not text(container, "image"):
        errors.append(field_errors.required(f"{path}.image"))
    policy = text(container, "terminationMessagePolicy")
    if policy not in ("File", "FallbackToLogsOnError"):
        field_path = f"{path}.terminationMessagePolicy"
        errors += (
            one_of(field_path, policy, ("File", "FallbackToLogsOnError"))
            if policy
            else [field_errors.required(field_path)]
        )
    if ports := listed(container, "ports"):
        errors += _check_ports(ports, f"{path}.ports")
    errors += validate_environment(container, path)
    errors += validate_mounts(container, path, pod.volumes)
    if text(container, "imagePullPolicy") not in PULL_POLICIES:
        errors += required_pull_policy(f"{path}.imagePullPolicy", text(container, "imagePullPolicy"))
    if resources := container.get("resources"):
        errors += validate_requirements(f"{path}.resources", resources, pod.claims)
    if policies := listed(container, "resizePolicy"):
        errors += _check_resize_policies(f"{path}.resizePolicy", policies, pod.restart_policy)
    context = container.get("securityContext")
    if context:
        errors += validate_container_context(f"{path}.securityContext", context, host_users=pod.host_users)
    return errors


def required_pull_policy(path: str, policy: str) -> Errors:
    return one_of(path, policy, PULL_POLICIES) if policy else [field_errors.required(path)]


def _check_resize_policies(path: str, policies: Sequence[Object], restart_policy: str) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, policy in enumerate(policies):
        resource, restart = text(policy, "resourceName"), text(policy, "restartPolicy")
        if resource in seen:
            errors.append(field_errors.duplicate(f"{path}[{index}]", resource))
        seen.add(resource)
        for value, supported in ((resource, ("cpu", "memory")), (restart, ("NotRequired", "RestartContainer"))):
            errors += one_of(path, value, supported) if value else [field_errors.required(path)]
        if restart_policy == "Never" and restart != "NotRequired":
            detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'"
            errors.append(field_errors.invalid(path, restart, detail))
    return errors


def _check_restart_policy(path: str, container: Object) -> Errors:
    """Validate a container's restart policy and restart rules."""
    policy, rules = container.get("restartPolicy"), listed(container, "restartPolicyRules")
    if policy is None:
        errors = [
            field_errors.required(f"{path}.restartPolicy", "must specify restartPolicy when restart rules are used")
        ]
    else:
        errors = one_of(f"{path}.restartPolicy", policy, _RESTARTS)
    if len(rules) > _MAX_RULES:
        errors.append(field_errors.too_many(f"{path}.restartPolicyRules", len(rules), _MAX_RULES))
    for index, rule in enumerate(rules):
        field_path, codes = f"{path}.restartPolicyRules[{index}]", rule.get("exitCodes")
        errors += one_of(f"{field_path}.action", text(rule, "action"), ("Restart", "RestartAllContainers"))
        if codes is None:
            errors.append(field_errors.required(f"{field_path}.exitCodes", "must be specified"))
            continue
        errors += one_of(f"{field_path}.exitCodes.operator", text(codes, "operator"), ("In", "NotIn"))
        if len(listed(codes, "values")) > _MAX_EXIT_CODES:
            count = len(codes["values"])
            errors.append(field_errors.too_many(f"{field_path}.exitCodes.values", count, _MAX_EXIT_CODES))
    return errors


def _check_init_container(path: str, index: int, container: Object, pod: PodFacts) -> Errors:
    field_path, name, sidecar = f"{path}[{index}]", text(container, "name"), container.get("restartPolicy") == "Always"
    errors = _check_common(field_path, container, pod)
    if container.get("restartPolicy") is not None or container.get("restartPolicyRules"):
        errors += _check_restart_policy(field_path, container)
    if name in pod.seen:
        errors.append(field_errors.duplicate(f"{field_path}.name", name))
    elif name:
        pod.seen.add(name)
    errors += _check_host_ports([container], path)
    if sidecar:
        return errors + _check_running(field_path, container, pod)
    for key in ("lifecycle", "livenessProbe", "readinessProbe", "startupProbe"):
        if container.get(key) is not None:
            errors.append(field_errors.forbidden(f"{field_path}.{key}", _NO_SIDECAR))
    for number, policy in enumerate(listed(container, "resizePolicy")):
        if policy.get("restartPolicy") == "RestartContainer":
            detail = "must not be set to 'RestartContainer' for non-sidecar initContainers"
            at = f"{field_path}.resizePolicy[{number}].restartPolicy"
            errors.append(field_errors.invalid(at, "RestartContainer", detail))
    return errors


def _check_ephemeral(path: str, container: Object, pod: PodFacts, regular: frozenset[str]) -> Errors:
    errors = _check_common(path, container, pod) + check_image_spaces(path, container)
    name, target = text(container, "name"), text(container, "targetContainerName")
    if name in pod.seen:
        errors.append(field_errors.duplicate(f"{path}.name", name))
    pod.seen.add(name)
    if target and target not in regular:
        errors.append(field_errors.not_found(f"{path}.targetContainerName", target))
    errors += [
        field_errors.forbidden(f"{path}.{key}", _EPHEMERAL) for key in _EPHEMERAL_FORBIDDEN if container.get(key)
    ]
    for index, mount in enumerate(listed(container, "volumeMounts")):
        for key in ("subPath", "subPathExpr"):
            if mount.get(key):
                errors.append(field_errors.forbidden(f"{path}.volumeMounts[{index}].{key}", _EPHEMERAL))
    return errors


def check_image_spaces(path: str, container: Object) -> Errors:
    """Reject whitespace around an image name. Only Pods are checked, so that existing templates stay valid."""
    image = text(container, "image")
    if image == image.strip():
        return []
    return [field_errors.invalid(f"{path}.image", image, "must not have leading or trailing whitespace")]


def _check_ports(ports: Sequence[Object], path: str) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, port in enumerate(ports):
        if name := text(port, "name"):
            if faults := port_name(name):
                errors += [field_errors.invalid(f"{path}[{index}].name", name, error) for error in faults]
            elif name in seen:
                errors.append(field_errors.duplicate(f"{path}[{index}].name", name))
            else:
                seen.add(name)
        number = port.get("containerPort") or 0
        if not 0 < number < 65536:
            field_path = f"{path}[{index}].containerPort"
            errors += port_number(field_path, number) if number else [field_errors.required(field_path)]
        if host_port := port.get("hostPort"):
            errors += port_number(f"{path}[{index}].hostPort", host_port)
        if text(port, "protocol") not in PROTOCOLS:
            field_path = f"{path}[{index}].protocol"
            protocol = text(port, "protocol")
            errors += one_of(field_path, protocol, PROTOCOLS) if protocol else [field_errors.required(field_path)]
    return errors


def _check_host_ports(containers: Sequence[Object], path: str) -> Errors:
    """Require that no two containers of a Pod use the same host port."""
    errors: Errors = []
    seen: set[str] = set()
    for index, container in enumerate(containers):
        for number, port in enumerate(listed(container, "ports")):
            if not (host_port := port.get("hostPort")):
                continue
            key = f"{text(port, 'protocol')}/{text(port, 'hostIP')}/{host_port}"
            if key in seen:
                errors.append(field_errors.duplicate(f"{path}[{index}].ports[{number}].hostPort", key))
            seen.add(key)
    return errors


def check_claimed_resources(path: str, spec: Object) -> tuple[frozenset[str], Errors]:
    """Return the names of a Pod's resource claims and their validation errors."""
    claims = listed(spec, "resourceClaims")
    errors: Errors = []
    seen: set[str] = set()
    for index, claim in enumerate(claims):
        field_path, name = f"{path}.resourceClaims[{index}]", text(claim, "name")
        if not name:
            errors.append(field_errors.required(f"{field_path}.name"))
        elif name in seen:
            errors.append(field_errors.duplicate(f"{field_path}.name", name))
        else:
            errors += named(f"{field_path}.name", name, names.dns_label)
            seen.add(name)
        set_fields = [key for key in ("resourceClaimName", "resourceClaimTemplateName") if claim.get(key) is not None]
        if len(set_fields) != 1:
            detail = (
                "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
                if set_fields
                else "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"
            )
            errors.append(field_errors.invalid(field_path, shown("core.PodResourceClaim", claim), detail))
        for key in set_fields:
            errors += named(f"{field_path}.{key}", claim[key], names.dns_subdomain)
    return frozenset(text(claim, "name") for claim in claims if text(claim, "name")), errors
