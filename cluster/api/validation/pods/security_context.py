"""Validation of security contexts of pods and containers."""

import re

from cluster.api.internal_types import shown
from cluster.api.validation.pods.volume_mounts import relative_path
from cluster.api.validation.pods.windows import validate_windows_options
from cluster.api.validation.rules import MAX_INT32, Errors, listed, mapping, one_of, text, within
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

_PROFILES = ("Localhost", "RuntimeDefault", "Unconfined")
_PROFILE_LIMIT = 4095
_SYSCTL_LIMIT = 253
_SYSCTL_SEGMENT = "[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_SYSCTL_NAME = rf"({_SYSCTL_SEGMENT}[\./])*{_SYSCTL_SEGMENT}"
_IPC_SYSCTLS = ("kernel.shm", "kernel.msg", "fs.mqueue.")


def validate_pod_context(path: str, context: Object | None, spec: Object) -> Errors:
    """Validate a Pod's security context. `spec` provides the host namespace settings."""
    errors: Errors = []
    context = context or {}
    for key in ("fsGroup", "runAsUser", "runAsGroup"):
        errors += within(f"{path}.{key}", context.get(key), 0, MAX_INT32)
    for index, group in enumerate(listed(context, "supplementalGroups")):
        errors += within(f"{path}.supplementalGroups[{index}]", group, 0, MAX_INT32)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        errors.append(field_errors.invalid(f"{path}.shareProcessNamespace", True, detail))
    if not context:
        return errors
    errors += _check_sysctls(f"{path}.sysctls", context, spec)
    if (policy := context.get("fsGroupChangePolicy")) is not None:
        errors += one_of(f"{path}.fsGroupChangePolicy", policy, ("Always", "OnRootMismatch"))
    errors += _check_profiles(path, context)
    if (policy := context.get("supplementalGroupsPolicy")) is not None:
        errors += one_of(f"{path}.supplementalGroupsPolicy", policy, ("Merge", "Strict"))
    if (policy := context.get("seLinuxChangePolicy")) is not None:
        errors += one_of(f"{path}.seLinuxChangePolicy", policy, ("Recursive",))
    return errors


def _check_sysctls(path: str, context: Object, spec: Object) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, sysctl in enumerate(listed(context, "sysctls")):
        field_path, name = f"{path}[{index}].name", text(sysctl, "name")
        if not name:
            errors.append(field_errors.required(field_path))
        elif len(name) > _SYSCTL_LIMIT or not re.fullmatch(_SYSCTL_NAME, name):
            detail = f"must have at most {_SYSCTL_LIMIT} characters and match regex ^{_SYSCTL_NAME}$"
            errors.append(field_errors.invalid(field_path, name, detail))
        elif name in seen:
            errors.append(field_errors.duplicate(field_path, name))
        seen.add(name)
        dotted = name.replace("/", ".")
        if spec.get("hostNetwork") and dotted.startswith("net."):
            errors.append(field_errors.invalid(field_path, name, "may not be specified when 'hostNetwork' is true"))
        elif spec.get("hostIPC") and (dotted.startswith(_IPC_SYSCTLS) or dotted == "kernel.sem"):
            errors.append(field_errors.invalid(field_path, name, "may not be specified when 'hostIPC' is true"))
    return errors


def validate_container_context(path: str, context: Object, *, host_users: bool = True) -> Errors:
    """Validate a container's security context. `host_users` is False if the Pod has its own user namespace."""
    errors: Errors = []
    for key in ("runAsUser", "runAsGroup"):
        errors += within(f"{path}.{key}", context.get(key), 0, MAX_INT32)
    if (mount := context.get("procMount")) is not None:
        errors += one_of(f"{path}.procMount", mount, ("Default", "Unmasked"))
        if host_users and mount == "Unmasked":
            detail = "`hostUsers` must be false to use `Unmasked`"
            errors.append(field_errors.invalid(f"{path}.procMount", mount, detail))
    errors += _check_seccomp(f"{path}.seccompProfile", context.get("seccompProfile"))
    if context.get("allowPrivilegeEscalation") is False:
        if context.get("privileged"):
            detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"
            errors.append(field_errors.invalid(path, shown("core.SecurityContext", context), detail))
        if "CAP_SYS_ADMIN" in listed(mapping(context, "capabilities"), "add"):
            detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
            errors.append(field_errors.invalid(path, shown("core.SecurityContext", context), detail))
    errors += validate_windows_options(f"{path}.windowsOptions", context.get("windowsOptions"))
    return errors + _check_app_armor(f"{path}.appArmorProfile", context.get("appArmorProfile"))


def _check_profiles(path: str, context: Object) -> Errors:
    errors = _check_seccomp(f"{path}.seccompProfile", context.get("seccompProfile"))
    errors += validate_windows_options(f"{path}.windowsOptions", context.get("windowsOptions"))
    return errors + _check_app_armor(f"{path}.appArmorProfile", context.get("appArmorProfile"))


def _check_type(path: str, kind: str, noun: str) -> Errors:
    if not kind:
        return [field_errors.required(f"{path}.type", f"type is required when {noun} is set")]
    return one_of(f"{path}.type", kind, _PROFILES)


def _check_seccomp(path: str, profile: Object | None) -> Errors:
    if profile is None:
        return []
    local, field_path = profile.get("localhostProfile"), f"{path}.localhostProfile"
    errors = _check_type(path, text(profile, "type"), "seccompProfile")
    if text(profile, "type") == "Localhost":
        if local is None:
            errors.append(field_errors.required(field_path, "must be set when seccomp type is Localhost"))
        else:
            errors += relative_path(field_path, local)
    elif local is not None:
        detail = "can only be set when seccomp type is Localhost"
        errors.append(field_errors.invalid(field_path, shown("core.SeccompProfile", profile), detail))
    return errors


def _check_app_armor(path: str, profile: Object | None) -> Errors:
    if profile is None:
        return []
    kind, local, field_path = text(profile, "type"), profile.get("localhostProfile"), f"{path}.localhostProfile"
    if kind not in _PROFILES:
        return _check_type(path, kind, "appArmorProfile")
    if kind != "Localhost":
        if local is None:
            return []
        return [field_errors.invalid(field_path, local, "can only be set when AppArmor type is Localhost")]
    errors: Errors = []
    if local is None or not local.strip():
        if local:
            errors.append(field_errors.invalid(field_path, local, "must not be padded with whitespace"))
        else:
            errors.append(field_errors.required(field_path, "must be set when AppArmor type is Localhost"))
    elif local != local.strip():
        errors.append(field_errors.invalid(field_path, local, "must not be padded with whitespace"))
    if local and len(local) > _PROFILE_LIMIT:
        errors.append(field_errors.too_long(field_path, _PROFILE_LIMIT))
    return errors
