"""Validation of OS-specific Pod fields and of Windows HostProcess containers."""

import re

from cluster.api.validation.pods.containers_of import every_container
from cluster.api.validation.rules import Errors, listed, mapping, named, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_CREDENTIAL_LIMIT = 64 * 1024
_DOMAIN_LIMIT, _USER_LIMIT = 256, 104
_NETBIOS = re.compile(r"""[^\\/:*?"<>|.][^\\/:*?"<>|]{0,14}""")
_DNS = re.compile(r"[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?(\.[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?)*")
_BAD_IN_USER = re.compile(r"""["/\\:;|=,+*?<>@\[\]]""")
_POD_CONTEXT = ("appArmorProfile", "seLinuxOptions", "seccompProfile", "fsGroup", "fsGroupChangePolicy", "sysctls",
                "runAsUser", "runAsGroup", "supplementalGroups", "supplementalGroupsPolicy",
                "seLinuxChangePolicy")  # fmt: skip
_CONTAINER_CONTEXT = (
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
)
_NOT_ON_WINDOWS = "cannot be set for a windows pod"


def validate_windows_options(path: str, options: Object | None) -> Errors:
    if options is None:
        return []
    errors: Errors = []
    if (name := options.get("gmsaCredentialSpecName")) is not None:
        errors += named(f"{path}.gmsaCredentialSpecName", name, names.dns_subdomain)
    if (credentials := options.get("gmsaCredentialSpec")) is not None:
        if not credentials:
            detail = "gmsaCredentialSpec cannot be an empty string"
            errors.append(field_errors.invalid(f"{path}.gmsaCredentialSpec", credentials, detail))
        elif len(credentials) > _CREDENTIAL_LIMIT:
            detail = f"gmsaCredentialSpec size must be under {_CREDENTIAL_LIMIT // 1024} KiB"
            errors.append(field_errors.invalid(f"{path}.gmsaCredentialSpec", credentials, detail))
    if (user := options.get("runAsUserName")) is not None:
        errors += [
            field_errors.invalid(f"{path}.runAsUserName", user, f"runAsUserName{cause}") for cause in _user(user)
        ]
    return errors


def _user(name: str) -> list[str]:
    """Return the errors in a Windows user name, with or without a domain."""
    if not name:
        return [" cannot be an empty string"]
    if any(ord(character) < 32 or ord(character) == 127 for character in name):
        return [" cannot contain control characters"]
    domain, backslash, user = name.rpartition("\\")
    if "\\" in domain:
        return [" cannot contain more than one backslash"]
    errors = []
    if len(domain) >= _DOMAIN_LIMIT:
        errors.append(f"'s Domain length must be under {_DOMAIN_LIMIT} characters")
    if backslash and not _NETBIOS.fullmatch(domain) and not _DNS.fullmatch(domain):
        errors.append("'s Domain doesn't match the NetBios nor the DNS format")
    if not user:
        errors.append("'s User cannot be empty")
    elif len(user) > _USER_LIMIT:
        errors.append(f"'s User length must not be longer than {_USER_LIMIT} characters")
    if user and not user.strip(". "):
        errors.append("'s User cannot contain only periods or spaces")
    if _BAD_IN_USER.search(user):
        errors.append("'s User cannot contain the following characters: \"/\\:;|=,+*?<>@[]")
    return errors


def validate_host_processes(path: str, spec: Object) -> Errors:
    """Require that either all or none of a Pod's containers are HostProcess containers."""
    pod_level = mapping(mapping(spec, "securityContext"), "windowsOptions").get("hostProcess")
    containers = every_container(spec, path)
    errors: Errors = []
    count = 0
    for container_path, container in containers:
        own = mapping(mapping(container, "securityContext"), "windowsOptions").get("hostProcess")
        if pod_level is not None and own is not None and pod_level != own:
            detail = f"pod hostProcess value must be identical if both are specified, was {str(pod_level).lower()}"
            errors.append(
                field_errors.invalid(f"{container_path}.securityContext.windowsOptions.hostProcess", own, detail)
            )
        count += bool(pod_level if own is None else own)
    if not count:
        return errors
    if count != len(containers):
        detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers"
        errors.append(field_errors.invalid(path, "", detail))
    if not spec.get("hostNetwork"):
        detail = "hostNetwork must be true if pod contains any hostProcess containers"
        errors.append(field_errors.invalid(f"{path}.hostNetwork", False, detail))
    return errors


def validate_system(path: str, spec: Object) -> Errors:
    """Forbid the fields that the Pod's operating system does not support."""
    system = spec.get("os")
    if system is None:
        return []
    name = text(system, "name")
    if not name:
        return [field_errors.required(f"{path}.os.name")]
    if name == "linux":
        contexts = [(path, spec), *every_container(spec, path)]
        return [
            field_errors.forbidden(
                f"{context_path}.securityContext.windowsOptions", "windows options cannot be set for a linux pod"
            )
            for context_path, holder in contexts
            if mapping(holder, "securityContext").get("windowsOptions") is not None
        ]
    if name != "windows":
        return [field_errors.not_supported(f"{path}.os", name, ("linux", "windows"))]
    context = mapping(spec, "securityContext")
    errors = [
        field_errors.forbidden(f"{path}.{key}", _NOT_ON_WINDOWS)
        for key in ("hostUsers", "hostPID", "hostIPC", "shareProcessNamespace")
        if spec.get(key) is not None and (spec[key] or key in ("hostUsers", "shareProcessNamespace"))
    ]
    errors += _forbid_fields(f"{path}.securityContext", context, _POD_CONTEXT)
    for field_path, container in every_container(spec, path):
        errors += _forbid_fields(
            f"{field_path}.securityContext", mapping(container, "securityContext"), _CONTAINER_CONTEXT
        )
    return errors


def _forbid_fields(path: str, context: Object, fields: tuple[str, ...]) -> Errors:
    return [
        field_errors.forbidden(f"{path}.{key}", _NOT_ON_WINDOWS)
        for key in fields
        if context.get(key) is not None and (key != "sysctls" or listed(context, key))
    ]
