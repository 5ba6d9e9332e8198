"""
Validation of RuntimeClasses.

Source: k8s.io/kubernetes, pkg/apis/node/validation.
"""

from cluster.api.internal_types import shown
from cluster.api.validation.metadata import validate_labels
from cluster.api.validation.pods.scheduling import validate_tolerations
from cluster.api.validation.resource_amounts import validate_requirements
from cluster.api.validation.rules import Errors, immutable, listed, mapping, required_name, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions


def validate_runtime_class(runtime_class: Object) -> Errors:
    errors = required_name("handler", text(runtime_class, "handler"), names.dns_label)
    overhead = mapping(mapping(runtime_class, "overhead"), "podFixed")
    errors += validate_requirements("overhead", {"limits": overhead})
    scheduling = mapping(runtime_class, "scheduling")
    errors += validate_labels(mapping(scheduling, "nodeSelector"), "scheduling.nodeSelector")
    tolerations, path = listed(scheduling, "tolerations"), "scheduling.tolerations"
    errors += validate_tolerations(path, tolerations)
    keys = (
        tuple(text(toleration, name) for name in ("key", "operator", "value", "effect")) for toleration in tolerations
    )
    for index, _, is_repeated in with_repetitions(keys):
        if is_repeated:
            errors.append(field_errors.duplicate(f"{path}[{index}]", shown("core.Toleration", tolerations[index])))
    return errors


def validate_runtime_class_update(new: Object, old: Object) -> Errors:
    return validate_runtime_class(new) + immutable("handler", new.get("handler"), old.get("handler"))
