"""Validation of in-place Pod resize, which may change only resource requests and limits."""

from cluster.api.qos import qos_class
from cluster.api.validation.pods.pod_annotations import MIRROR
from cluster.api.validation.pods.pods import check_updated_pod
from cluster.api.validation.rules import Errors, listed, mapping, text
from cluster.machinery import field_errors
from cluster.machinery.objects import Object, copy_object

_SCALABLE = ("cpu", "memory")
_KINDS = ("initContainers", "containers")


def validate_resize(new: Object, old: Object) -> Errors:
    errors = check_updated_pod(new, old)
    if MIRROR in mapping(mapping(old, "metadata"), "annotations"):
        return [field_errors.forbidden("", "static pods cannot be resized")]
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    if text(mapping(old_spec, "os"), "name") == "windows":
        return [field_errors.forbidden("", "windows pods cannot be resized")]
    quality = mapping(old, "status").get("qosClass") or qos_class(old_spec)
    if quality != qos_class(new_spec):
        detail = "Pod QOS Class may not change as a result of resizing"
        errors.append(field_errors.invalid("spec", text(mapping(new, "status"), "qosClass"), detail))
    if not _is_supported(old):
        errors.append(field_errors.forbidden("spec", "Pod running on node without support for resize"))
    errors += _check_pod_resources(new_spec.get("resources"), old_spec.get("resources"))
    if unordered := _check_order(new_spec, old_spec):
        return errors + unordered
    for kind in _KINDS:
        for index, (after, before) in enumerate(zip(listed(new_spec, kind), listed(old_spec, kind), strict=True)):
            errors += _check_removed(f"spec.{kind}[{index}].resources", after, before, "resource")
    errors += _check_rest(new_spec, old_spec)
    return errors


def _is_supported(pod: Object) -> bool:
    """Return whether the Pod's kubelet supports resize, which it shows by reporting container resources."""
    running = [
        status
        for status in listed(mapping(pod, "status"), "containerStatuses")
        if mapping(status, "state").get("running") is not None
    ]
    return not running or running[0].get("resources") is not None


def _check_order(new: Object, old: Object) -> Errors:
    errors: Errors = []
    for kind in reversed(_KINDS):
        after, before = listed(new, kind), listed(old, kind)
        if len(after) != len(before):
            detail = f"{kind} may not be added or removed on resize"
            errors.append(field_errors.forbidden(f"spec.{kind}", detail))
            continue
        errors += [
            field_errors.forbidden(f"spec.{kind}[{index}].name", f"{kind} may not be renamed or reordered on resize")
            for index, container in enumerate(before)
            if text(after[index], "name") != text(container, "name")
        ]
    return errors


def _check_removed(path: str, new: Object, old: Object, noun: str) -> Errors:
    after, before = mapping(new, "resources"), mapping(old, "resources")
    return [
        field_errors.forbidden(f"{path}.{key}", f"{noun} {key} cannot be removed")
        for key in ("requests", "limits")
        if mapping(before, key).keys() - mapping(after, key).keys()
    ]


def _check_pod_resources(new: Object | None, old: Object | None) -> Errors:
    if old is not None and new is None:
        return [field_errors.forbidden("spec.resources", "pod-level resources cannot be removed")]
    if new is None:
        return []
    errors = _check_removed("spec.resources", {"resources": new}, {"resources": old or {}}, "pod-level resource")
    if _unscalable(new) != _unscalable(old or {}):
        detail = "only cpu and memory resources are mutable at pod-level"
        errors.append(field_errors.forbidden("spec", detail))
    return errors


def _unscalable(resources: Object) -> Object:
    fixed = {
        key: {name: amount for name, amount in mapping(resources, key).items() if name not in _SCALABLE}
        for key in ("requests", "limits")
    }
    return {**{key: value for key, value in fixed.items() if value}, "claims": listed(resources, "claims")}


def _check_rest(new: Object, old: Object) -> Errors:
    errors: Errors = []
    for after, before in zip(listed(new, "containers"), listed(old, "containers"), strict=True):
        if _without_resizable_fields(after) != _without_resizable_fields(before) or _claims(before):
            errors.append(field_errors.forbidden("spec", "only cpu and memory resources are mutable"))
    for index, (after, before) in enumerate(
        zip(listed(new, "initContainers"), listed(old, "initContainers"), strict=True)
    ):
        field_path = f"spec.initContainers[{index}]"
        if _without_resizable_fields(after) != _without_resizable_fields(before) or _claims(before):
            detail = "only cpu and memory resources for init or sidecar containers are mutable"
            errors.append(field_errors.forbidden(field_path, detail))
        if after != before and after.get("restartPolicy") != "Always":
            errors += [
                field_errors.forbidden(
                    field_path, "non-sidecar init containers with a resize policy of RestartContainer cannot be resized"
                )
                for policy in listed(after, "resizePolicy")
                if policy.get("restartPolicy") == "RestartContainer"
            ]
    if errors:
        return errors
    ignored = (*_KINDS, "resources")
    after, before = ({key: value for key, value in spec.items() if key not in ignored} for spec in (new, old))
    return [] if after == before else [field_errors.forbidden("spec", "only cpu and memory resources are mutable")]


def _claims(container: Object) -> list[Object]:
    """Return a container's resource claims. Upstream drops them from the new state, so such a resize fails."""
    return listed(mapping(container, "resources"), "claims")


def _without_resizable_fields(container: Object) -> Object:
    """Return a container without the fields that a resize may change."""
    stripped = copy_object(container)
    stripped["resources"] = _unscalable(mapping(container, "resources"))
    return stripped
