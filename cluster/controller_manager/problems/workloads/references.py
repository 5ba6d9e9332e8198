"""Finds the Secret, ConfigMap or key that a Pod needs and that does not exist. Pure."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.api.resources import CONFIG_MAPS
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import Fault, kubectl, ref_to
from cluster.controller_manager.problems.workloads.sources import SECRETS
from cluster.machinery.objects import Object
from cluster.problems import Ref


class Needed(NamedTuple):
    kind: str
    name: str
    keys: tuple[str, ...]


def in_volumes(pod: Object) -> Iterator[Needed]:
    for volume in pod["spec"].get("volumes") or ():
        for source in (volume, *((volume.get("projected") or {}).get("sources") or ())):
            yield from _required(source, "secret", "configMap")


def in_environment(container: Object) -> Iterator[Needed]:
    for source in container.get("envFrom") or ():
        yield from _required(source, "secretRef", "configMapRef")
    for variable in container.get("env") or ():
        yield from _required(variable.get("valueFrom") or {}, "secretKeyRef", "configMapKeyRef")


def _required(source: Object, secret_field: str, config_map_field: str) -> Iterator[Needed]:
    for kind, field in (("Secret", secret_field), ("ConfigMap", config_map_field)):
        if (reference := source.get(field)) and not reference.get("optional"):
            keys = tuple(item["key"] for item in (reference, *(reference.get("items") or ())) if "key" in item)
            yield Needed(kind, reference.get("name") or reference.get("secretName") or "", keys)


def first_missing(observed: Observed, pod: Object, needed: Iterable[Needed]) -> Fault | None:
    about = ref_to("Pod", pod)
    for kind, name, keys in needed:
        found = observed.get(SECRETS if kind == "Secret" else CONFIG_MAPS, name, about.namespace)
        culprit = Ref(kind, about.namespace, name)
        if found is None:
            text, remedy = f"{kind} {name} does not exist.", f"Create the {kind}, or correct its name in the Pod."
            return Fault(f"Missing{kind}", text, remedy, kubectl("describe", about), culprit=culprit)
        for key in keys:
            if key not in (found.get("data") or ()) and key not in (found.get("binaryData") or ()):
                text, remedy = f"{kind} {name} has no key {key}.", "Add the key, or correct its name in the Pod."
                return Fault("MissingKey", text, remedy, kubectl("describe", culprit), culprit=culprit)
    return None
