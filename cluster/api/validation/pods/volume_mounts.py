"""Validation of a container's volume mounts and raw block devices."""

from collections.abc import Mapping

from cluster.api.validation.rules import Errors, listed, mapping, one_of, text
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

_PROPAGATIONS = ("Bidirectional", "HostToContainer", "None")
_RECURSIONS = ("Disabled", "Enabled", "IfPossible")


def validate_mounts(container: Object, path: str, volumes: Mapping[str, Object]) -> Errors:
    """Validate `volumeMounts` and `volumeDevices`. `volumes` contains the Pod's valid volumes by name."""
    mounts, devices = listed(container, "volumeMounts"), listed(container, "volumeDevices")
    if not mounts and not devices:
        return []
    device_paths = {text(device, "name"): text(device, "devicePath") for device in devices}
    errors: Errors = []
    seen: set[str] = set()
    for index, mount in enumerate(mounts):
        name, target = text(mount, "name"), text(mount, "mountPath")
        if not name or name not in volumes or not target or target in seen or devices:
            errors += _check_target(f"{path}.volumeMounts[{index}]", name, target, volumes, seen, device_paths)
        seen.add(target)
        errors += _check_options(f"{path}.volumeMounts", index, mount, container)
    return errors + _check_devices(devices, f"{path}.volumeDevices", volumes, mounts) if devices else errors


def _check_target(
    path: str, name: str, target: str, volumes: Mapping[str, Object], seen: set[str], devices: Mapping[str, str]
) -> Errors:
    errors: Errors = []
    if not name:
        errors.append(field_errors.required(f"{path}.name"))
    if name not in volumes:
        errors.append(field_errors.not_found(f"{path}.name", name))
    if not target:
        errors.append(field_errors.required(f"{path}.mountPath"))
    if target in seen:
        errors.append(field_errors.invalid(f"{path}.mountPath", target, "must be unique"))
    if name in devices:
        errors.append(field_errors.invalid(f"{path}.name", name, "must not already exist in volumeDevices"))
    if target in devices.values():
        detail = "must not already exist as a path in volumeDevices"
        errors.append(field_errors.invalid(f"{path}.mountPath", target, detail))
    return errors


def _check_options(path: str, index: int, mount: Object, container: Object) -> Errors:
    """Validate a mount's options. Upstream's error paths for these omit the mount's index."""
    errors: Errors = []
    within, expression = text(mount, "subPath"), text(mount, "subPathExpr")
    if within:
        errors += relative_path(f"{path}.subPath", within)
    if expression:
        if within:
            detail = "subPathExpr and subPath are mutually exclusive"
            errors.append(field_errors.invalid(f"{path}[{index}].subPathExpr", expression, detail))
        errors += relative_path(f"{path}.subPathExpr", expression)
    propagation = mount.get("mountPropagation")
    if propagation is not None:
        errors += one_of(f"{path}.mountPropagation", propagation, _PROPAGATIONS)
        if propagation == "Bidirectional" and not mapping(container, "securityContext").get("privileged"):
            detail = "Bidirectional mount propagation is available only to privileged containers"
            errors.append(field_errors.forbidden(f"{path}.mountPropagation", detail))
    recursion = mount.get("recursiveReadOnly")
    if recursion in ("Enabled", "IfPossible"):
        if not mount.get("readOnly"):
            detail = "may only be specified when readOnly is true"
            errors.append(field_errors.forbidden(f"{path}.recursiveReadOnly", detail))
        if propagation not in (None, "None"):
            detail = "may only be specified when mountPropagation is None or not specified"
            errors.append(field_errors.forbidden(f"{path}.recursiveReadOnly", detail))
    elif recursion is not None:
        errors += one_of(f"{path}.recursiveReadOnly", recursion, _RECURSIONS)
    return errors


def relative_path(path: str, location: str) -> Errors:
    """Require a relative path without `..`."""
    errors: Errors = []
    if location.startswith("/"):
        errors.append(field_errors.invalid(path, location, "must be a relative path"))
    if ".." in location.split("/"):
        errors.append(field_errors.invalid(path, location, "must not contain '..'"))
    return errors


def _check_devices(devices: list[Object], path: str, volumes: Mapping[str, Object], mounts: list[Object]) -> Errors:
    errors: Errors = []
    names: set[str] = set()
    paths: set[str] = set()
    mounted = {text(mount, "name"): text(mount, "mountPath") for mount in mounts}
    for index, device in enumerate(devices):
        field_path, name, target = f"{path}[{index}]", text(device, "name"), text(device, "devicePath")
        if not name:
            errors.append(field_errors.required(f"{field_path}.name"))
        if name in names:
            errors.append(field_errors.invalid(f"{field_path}.name", name, "must be unique"))
        volume = volumes.get(name)
        if volume is None:
            errors.append(field_errors.not_found(f"{field_path}.name", name))
        elif volume.get("persistentVolumeClaim") is None and volume.get("ephemeral") is None:
            detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            errors.append(field_errors.invalid(f"{field_path}.name", name, detail))
        if not target:
            errors.append(field_errors.required(f"{field_path}.devicePath"))
        if target in paths:
            errors.append(field_errors.invalid(f"{field_path}.devicePath", target, "must be unique"))
        if ".." in target.split("/"):
            errors.append(field_errors.invalid(f"{field_path}.devicePath", target, "can not contain backsteps ('..')"))
        else:
            paths.add(target)
        if name in mounted:
            errors.append(field_errors.invalid(f"{field_path}.name", name, "must not already exist in volumeMounts"))
        if target in mounted.values():
            detail = "must not already exist as a path in volumeMounts"
            errors.append(field_errors.invalid(f"{field_path}.devicePath", target, detail))
        if name:
            names.add(name)
    return errors
