"""Validation of Pod annotations with special meaning, mostly predecessors of Pod fields."""

import json
from collections.abc import Mapping

from cluster.api.validation.pods.containers_of import every_container
from cluster.api.validation.pods.scheduling import validate_tolerations
from cluster.api.validation.pods.volume_mounts import relative_path
from cluster.api.validation.rules import Errors, mapping, text
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

MIRROR = "kubernetes.io/config.mirror"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
TOLERATIONS = "scheduler.alpha.kubernetes.io/tolerations"
SECCOMP_OF_POD = "seccomp.security.alpha.kubernetes.io/pod"
SECCOMP_OF_CONTAINER = "container.seccomp.security.alpha.kubernetes.io/"
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_VALIDATED_PREFIXES = ("kubernetes.io/", "controller.kubernetes.io/", "scheduler.", "seccomp.", "container.")
_LOCALHOST = "localhost/"
_SECCOMP = {"unconfined": "Unconfined", "runtime/default": "RuntimeDefault", "docker/default": "RuntimeDefault"}
_APP_ARMOR = {"unconfined": "Unconfined", "runtime/default": "RuntimeDefault"}


def validate_pod_annotations(path: str, annotations: Mapping[str, str], spec: Object) -> Errors:
    """Validate the annotations of a Pod or a Pod template."""
    if not any(key.startswith(_VALIDATED_PREFIXES) for key in annotations):
        return []
    errors: Errors = []
    if MIRROR in annotations and not text(spec, "nodeName"):
        detail = "must set spec.nodeName if mirror pod annotation is set"
        errors.append(field_errors.invalid(f"{path}[{MIRROR}]", annotations[MIRROR], detail))
    if annotation := annotations.get(TOLERATIONS):
        errors += _check_tolerations(path, annotation)
    if (cost := annotations.get(DELETION_COST)) is not None and not _is_cost(cost):
        errors.append(field_errors.invalid(f"{path}[{DELETION_COST}]", cost, "must be a 32bit integer"))
    for key in sorted(annotations):
        if key == SECCOMP_OF_POD or key.startswith(SECCOMP_OF_CONTAINER):
            errors += _check_seccomp(f"{path}.{key}", annotations[key])
    return errors + _check_app_armor(path, annotations, spec)


def _check_tolerations(path: str, annotation: str) -> Errors:
    try:
        tolerations = json.loads(annotation)
    except ValueError as error:
        return [field_errors.invalid(path, TOLERATIONS, str(error))]
    return validate_tolerations(f"{path}.{TOLERATIONS}", tolerations or ())


def _is_cost(text: str) -> bool:
    """Return whether the string is an int32 without a plus sign or leading zeros."""
    try:
        number = int(text)
    except ValueError:
        return False
    return str(number) == text and -(2**31) <= number < 2**31


def _check_seccomp(path: str, profile: str) -> Errors:
    if profile in _SECCOMP:
        return []
    if profile.startswith(_LOCALHOST):
        return relative_path(path, profile.removeprefix(_LOCALHOST))
    return [field_errors.invalid(path, profile, "must be a valid seccomp profile")]


def _check_app_armor(path: str, annotations: Mapping[str, str], spec: Object) -> Errors:
    errors: Errors = []
    for key in sorted(annotations):
        if not key.startswith(APP_ARMOR):
            continue
        container, profile = key.removeprefix(APP_ARMOR), annotations[key]
        if all(text(known, "name") != container for _, known in every_container(spec, "")):
            errors.append(field_errors.invalid(f"{path}[{key}]", container, "container not found"))
        if profile and profile not in _APP_ARMOR and not profile.startswith(_LOCALHOST):
            detail = f"invalid AppArmor profile name: {field_errors.quoted(profile)}"
            errors.append(field_errors.invalid(f"{path}[{key}]", profile, detail))
    return errors


def check_profiles_agree(path: str, annotations: Mapping[str, str], spec: Object) -> Errors:
    """Require that a security profile annotation and the matching field name the same profile."""
    if not any(key.startswith((SECCOMP_OF_POD, SECCOMP_OF_CONTAINER, APP_ARMOR)) for key in annotations):
        return []
    pod_context = mapping(spec, "securityContext")
    errors: Errors = []
    if SECCOMP_OF_POD in annotations and pod_context.get("seccompProfile") is not None:
        field_path = f"{path}.securityContext.seccompProfile"
        errors += _agree(field_path, annotations[SECCOMP_OF_POD], pod_context["seccompProfile"], _SECCOMP, "seccomp")
    for field_path, container in every_container(spec, path):
        profile = mapping(container, "securityContext").get("seccompProfile")
        annotation = annotations.get(SECCOMP_OF_CONTAINER + text(container, "name"))
        if annotation is not None and profile is not None:
            errors += _agree(f"{field_path}.securityContext.seccompProfile", annotation, profile, _SECCOMP, "seccomp")
    for field_path, container in every_container(spec, path):
        profile = mapping(container, "securityContext").get("appArmorProfile") or pod_context.get("appArmorProfile")
        annotation = annotations.get(APP_ARMOR + text(container, "name"))
        if annotation is not None and profile is not None:
            errors += _agree(
                f"{field_path}.securityContext.appArmorProfile", annotation, profile, _APP_ARMOR, "apparmor"
            )
    return errors


def _agree(path: str, annotation: str, profile: Object, kinds: Mapping[str, str], noun: str) -> Errors:
    if text(profile, "type") != "Localhost":
        if kinds.get(annotation) == text(profile, "type"):
            return []
    elif annotation.startswith(_LOCALHOST):
        if annotation.removeprefix(_LOCALHOST) == profile.get("localhostProfile"):
            return []
        detail = f"{noun} profile in annotation and field must match"
        return [field_errors.forbidden(f"{path}.localhostProfile", detail)]
    return [field_errors.forbidden(f"{path}.type", f"{noun} type in annotation and field must match")]


def validate_annotations_update(path: str, new: Mapping[str, str], old: Mapping[str, str], spec: Object) -> Errors:
    """Reject changes to the mirror Pod and AppArmor annotations."""
    errors: Errors = []
    for key in sorted(old):
        if new.get(key) == old[key]:
            continue
        if key.startswith(APP_ARMOR):
            errors.append(field_errors.forbidden(f"{path}[{key}]", "may not remove or update AppArmor annotations"))
        if key == MIRROR:
            errors.append(field_errors.forbidden(f"{path}[{key}]", "may not remove or update mirror pod annotation"))
    for key in sorted(new.keys() - old.keys()):
        if key.startswith(APP_ARMOR):
            errors.append(field_errors.forbidden(f"{path}[{key}]", "may not add AppArmor annotations"))
        if key == MIRROR:
            errors.append(field_errors.forbidden(f"{path}[{key}]", "may not add mirror pod annotation"))
    return errors + validate_pod_annotations(path, new, spec)
