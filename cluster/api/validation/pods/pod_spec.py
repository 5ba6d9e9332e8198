"""
Validation of a pod's spec, in pods and in templates.

Source: k8s.io/kubernetes, pkg/apis/core/validation (ValidatePodSpec), in its order.
"""

from cluster.api.pod_spec_key import pod_spec_key
from cluster.api.validation.metadata import validate_annotations, validate_labels
from cluster.api.validation.pods.containers import PodFacts, check_claimed_resources, validate_containers
from cluster.api.validation.pods.containers_of import every_container
from cluster.api.validation.pods.pod_annotations import check_profiles_agree, validate_pod_annotations
from cluster.api.validation.pods.scheduling import (
    validate_affinity,
    validate_deadline,
    validate_spread,
    validate_tolerations,
)
from cluster.api.validation.pods.security_context import validate_pod_context
from cluster.api.validation.pods.windows import validate_host_processes, validate_system
from cluster.api.validation.resource_amounts import validate_pod_resources, validate_requirements
from cluster.api.validation.rules import Errors, ip_address, listed, mapping, named, one_of, text
from cluster.api.validation.storage.volumes import validate_volumes
from cluster.machinery import field_errors, names
from cluster.machinery.memo import KIB, Memo
from cluster.machinery.objects import Object

RESTART_POLICIES = ("Always", "OnFailure", "Never")
DNS_POLICIES = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_SERVERS_LIMIT, _SEARCH_LIMIT, _SEARCH_CHARACTERS = 3, 32, 2048
_HOSTNAME_LIMIT = 64
_OWN_USERS = "when `hostUsers` is false"
_valid_in_pods: Memo[bytes | None, bool] = Memo("valid_pod_specs", 512 * KIB)
_valid_in_templates: Memo[bytes | None, bool] = Memo("valid_template_specs", 512 * KIB)


def validate_template_metadata(path: str, template: Object) -> Errors:
    metadata = mapping(template, "metadata")
    labels, annotations = mapping(metadata, "labels"), mapping(metadata, "annotations")
    errors = validate_labels(labels, f"{path}.labels")
    if annotations:
        errors += validate_annotations(annotations, f"{path}.annotations")
        errors += validate_pod_annotations(f"{path}.annotations", annotations, mapping(template, "spec"))
    return errors


def validate_template(path: str, template: Object) -> Errors:
    """Labels, annotations and spec of a pod template."""
    errors = validate_template_metadata(path, template)
    spec = mapping(template, "spec")
    errors += validate_pod_spec(f"{path}.spec", spec)
    if annotations := mapping(mapping(template, "metadata"), "annotations"):
        errors += check_profiles_agree(f"{path}.spec", annotations, spec)
    if listed(spec, "ephemeralContainers"):
        detail = "ephemeral containers not allowed in pod template"
        errors.append(field_errors.forbidden(f"{path}.spec.ephemeralContainers", detail))
    return errors


def validate_pod_spec(path: str, spec: Object, *, pod_name: str = "", in_pod: bool = False) -> Errors:
    """
    Validate a Pod spec. Valid specs are remembered, so the rules may depend only on the arguments.

    Args:
        pod_name: The Pod's name, if known. The claims of ephemeral volumes are named after it.
        in_pod: False for templates, which are validated more leniently.
    """
    key, valid = pod_spec_key(spec), _valid_in_pods if in_pod else _valid_in_templates
    if valid.get(key):
        return []
    errors = _check_pod_spec(path, spec, pod_name, in_pod=in_pod)
    if not errors:
        valid.put(key, True)
    return errors


def _check_pod_spec(path: str, spec: Object, pod_name: str, *, in_pod: bool) -> Errors:
    grace = spec.get("terminationGracePeriodSeconds")
    errors: Errors = [] if grace is not None else [field_errors.required(f"{path}.terminationGracePeriodSeconds")]
    volumes, faults = validate_volumes(listed(spec, "volumes"), f"{path}.volumes", pod_name)
    errors += faults
    claims: frozenset[str] = frozenset()
    if spec.get("resourceClaims"):
        claims, faults = check_claimed_resources(path, spec)
        errors += faults
    own_users = spec.get("hostUsers") is False
    pod = PodFacts(volumes, claims, text(spec, "restartPolicy"), grace, not own_users)
    errors += validate_containers(spec, path, pod)
    if spec.get("resources") is not None:
        errors += validate_pod_resources(path, spec)
    if spec.get("hostNetwork"):
        errors += _check_host_network(f"{path}.containers", spec, in_pod=in_pod)
    errors += _check_policy(f"{path}.restartPolicy", text(spec, "restartPolicy"), RESTART_POLICIES)
    errors += _check_policy(f"{path}.dnsPolicy", text(spec, "dnsPolicy"), DNS_POLICIES)
    errors += validate_labels(mapping(spec, "nodeSelector"), f"{path}.nodeSelector")
    if spec.get("securityContext") or spec.get("hostPID"):
        errors += validate_pod_context(f"{path}.securityContext", spec.get("securityContext"), spec)
    errors += validate_affinity(f"{path}.affinity", spec.get("affinity"))
    if spec.get("dnsConfig") is not None or text(spec, "dnsPolicy") == "None":
        errors += _check_dns_config(f"{path}.dnsConfig", spec)
    for index, gate in enumerate(listed(spec, "readinessGates")):
        field_path = f"{path}.readinessGates[{index}].conditionType"
        errors += named(field_path, text(gate, "conditionType"), names.qualified_name)
    errors += _check_scheduling_gates(f"{path}.schedulingGates", spec)
    errors += validate_spread(f"{path}.topologySpreadConstraints", listed(spec, "topologySpreadConstraints"))
    errors += validate_host_processes(path, spec) if _has_windows_options(spec) else []
    errors += _check_user_namespace(path, spec) if own_users else []
    return errors + _check_names_and_limits(path, spec)


def _has_windows_options(spec: Object) -> bool:
    holders = [spec, *listed(spec, "containers"), *listed(spec, "initContainers")]
    return any(mapping(holder, "securityContext").get("windowsOptions") for holder in holders)


def _check_user_namespace(path: str, spec: Object) -> Errors:
    """Forbid host namespaces and volume devices in a Pod with its own user namespace."""
    errors = [
        field_errors.forbidden(f"{path}.{field}", _OWN_USERS)
        for key, field in (("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC"))
        if spec.get(key)
    ]
    return errors + [
        field_errors.forbidden(f"{field_path}.volumeDevices", _OWN_USERS)
        for field_path, container in every_container(spec, path)
        if listed(container, "volumeDevices")
    ]


def _check_names_and_limits(path: str, spec: Object) -> Errors:
    errors: Errors = []
    if (override := spec.get("hostnameOverride")) is not None:
        errors += _check_hostname(f"{path}.hostnameOverride", override, spec)
    for key in ("serviceAccountName", "nodeName"):
        if value := text(spec, key):
            errors += named(f"{path}.{key}", value, names.dns_subdomain)
    errors += validate_deadline(f"{path}.activeDeadlineSeconds", spec.get("activeDeadlineSeconds"))
    for key in ("hostname", "subdomain"):
        if value := text(spec, key):
            errors += named(f"{path}.{key}", value, names.dns_label)
    errors += validate_tolerations(f"{path}.tolerations", listed(spec, "tolerations"))
    for index, alias in enumerate(listed(spec, "hostAliases")):
        errors += ip_address(f"{path}.hostAliases[{index}].ip", text(alias, "ip"))
        for number, host in enumerate(listed(alias, "hostnames")):
            errors += named(f"{path}.hostAliases[{index}].hostnames[{number}]", host, names.dns_subdomain)
    if value := text(spec, "priorityClassName"):
        errors += named(f"{path}.priorityClassName", value, names.dns_subdomain)
    if (name := spec.get("runtimeClassName")) is not None:
        errors += named(f"{path}.runtimeClassName", name, names.dns_subdomain)
    if (policy := spec.get("preemptionPolicy")) is not None:
        errors += _check_policy(f"{path}.preemptionPolicy", policy, ("PreemptLowerPriority", "Never"))
    if overhead := spec.get("overhead"):
        errors += validate_requirements(f"{path}.overhead", {"limits": overhead})
    errors += validate_system(path, spec)
    return errors + _check_files(path, spec)


def _check_hostname(path: str, name: str, spec: Object) -> Errors:
    errors = [
        field_errors.forbidden(path, f"may not be specified when {key} is true")
        for key in ("setHostnameAsFQDN", "hostNetwork")
        if spec.get(key)
    ]
    if len(name) > _HOSTNAME_LIMIT:
        errors.append(field_errors.too_long(path, _HOSTNAME_LIMIT))
    return errors + named(path, name, names.dns_subdomain)


def _check_files(path: str, spec: Object) -> Errors:
    """Validate the volumes that `fileKeyRef` variables refer to."""
    errors: Errors = []
    volumes = {text(volume, "name"): volume for volume in listed(spec, "volumes")}
    for field_path, container in every_container(spec, path):
        for index, variable in enumerate(listed(container, "env")):
            reference = mapping(variable, "valueFrom").get("fileKeyRef")
            if reference is None:
                continue
            at, name = f"{field_path}.env[{index}].valueFrom.fileKeyRef.volumeName", text(reference, "volumeName")
            if name not in volumes:
                errors.append(field_errors.not_found(at, name))
            elif volumes[name].get("emptyDir") is None:
                errors.append(field_errors.invalid(at, name, "referenced volume must be of type emptyDir"))
    return errors


def _check_policy(path: str, value: str, supported: tuple[str, ...]) -> Errors:
    return one_of(path, value, supported) if value else [field_errors.required(path)]


def _check_host_network(path: str, spec: Object, *, in_pod: bool) -> Errors:
    """Require that hostPort equals containerPort on the host network."""
    errors: Errors = []
    for index, container in enumerate(listed(spec, "containers")):
        for number, port in enumerate(listed(container, "ports")):
            on_host, own = port.get("hostPort") or 0, port.get("containerPort") or 0
            if (in_pod or on_host) and on_host != own:
                detail = "must match `containerPort` when `hostNetwork` is true"
                errors.append(field_errors.invalid(f"{path}[{index}].ports[{number}].hostPort", on_host, detail))
    return errors


def _check_scheduling_gates(path: str, spec: Object) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, gate in enumerate(listed(spec, "schedulingGates")):
        name = text(gate, "name")
        errors += named(f"{path}[{index}]", name, names.qualified_name)
        if name in seen:
            errors.append(field_errors.duplicate(f"{path}[{index}]", name))
        seen.add(name)
    return errors


def _check_dns_config(path: str, spec: Object) -> Errors:
    config = spec.get("dnsConfig")
    servers = listed(config or {}, "nameservers")
    if text(spec, "dnsPolicy") == "None":
        if config is None:
            detail = "must provide `dnsConfig` when `dnsPolicy` is None"
            return [field_errors.required(path, detail)]
        if not servers:
            detail = "must provide at least one DNS nameserver when `dnsPolicy` is None"
            return [field_errors.required(f"{path}.nameservers", detail)]
    if config is None:
        return []
    errors: Errors = []
    if len(servers) > _SERVERS_LIMIT:
        detail = f"must not have more than {_SERVERS_LIMIT} nameservers"
        errors.append(field_errors.invalid(f"{path}.nameservers", servers, detail))
    for index, server in enumerate(servers):
        errors += ip_address(f"{path}.nameservers[{index}]", server)
    searches = listed(config, "searches")
    if len(searches) > _SEARCH_LIMIT:
        detail = f"must not have more than {_SEARCH_LIMIT} search paths"
        errors.append(field_errors.invalid(f"{path}.searches", searches, detail))
    if len(" ".join(searches)) > _SEARCH_CHARACTERS:
        detail = f"must not have more than {_SEARCH_CHARACTERS} characters (including spaces) in the search list"
        errors.append(field_errors.invalid(f"{path}.searches", searches, detail))
    for index, search in enumerate(searches):
        if search != ".":
            errors += named(f"{path}.searches[{index}]", search.removesuffix("."), names.dns_search_domain)
    for index, option in enumerate(listed(config, "options")):
        if not text(option, "name"):
            errors.append(field_errors.required(f"{path}.options[{index}]", "must not be empty"))
    return errors
