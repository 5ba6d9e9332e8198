"""Finds the Services of other namespaces that a workload names. Pure."""

import base64
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.api.pod_references import containers_of
from cluster.machinery.objects import Key, Object, annotations_of
from federation.api.refs import Ref, ref_of
from federation.placement.dependencies import dependencies_of
from federation.placement.workloads import pod_template

OPTIONAL_SERVICES = "federation.hanse.io/optional-services"
"""On a BackupSchedule: NAMESPACE/NAME of the Services that the application works without, separated by commas."""


class ServiceUse(NamedTuple):
    service: Key
    user: Ref
    """A workload, or a Service of the type ExternalName."""
    place: str
    """Where the name was found. It has nothing of the value, which may be secret."""

    def __str__(self) -> str:
        user = f"{self.user.kind} {self.user.namespace}/{self.user.name}"
        return f"{user} uses Service {self.service.namespace}/{self.service.name} (named in {self.place})"


def settings_of(workload: Object) -> list[Ref]:
    """Return the ConfigMaps and Secrets that a workload reads."""
    return [Ref("", *each[1:]) for each in dependencies_of(workload) if each.kind in ("ConfigMap", "Secret")]


def possible_uses(users: Iterable[Object], settings: Mapping[Ref, Object]) -> list[ServiceUse]:
    """Return each object's first mention of each name that could be that of a Service in another namespace."""
    uses: dict[tuple[Key, Ref], ServiceUse] = {}
    for user in users:
        ref = ref_of(user)
        for place, text in _texts(user, settings):
            for service in services_named_in(text):
                if service.namespace != ref.namespace:
                    uses.setdefault((service, ref), ServiceUse(service, ref, place))
    return sorted(uses.values())


def services_named_in(text: str) -> Iterator[Key]:
    """Yield the Service that each word would lead to if it were resolved in a Pod."""
    for word in re.findall(r"[a-z0-9_.-]+", text.lower()):
        labels = [label for label in word.strip(".-").split(".") if not label.startswith("_")]  # those of SRV records
        if "svc" in labels[2:]:
            end = labels.index("svc", 2)
            if labels[end + 1 :] != ["clusterset", "local"]:  # that name leads to any cluster
                yield Key(labels[end - 1], labels[end - 2])
        elif len(labels) in (2, 3):  # the first of three is the hostname of a Pod
            yield Key(labels[-1], labels[-2])


def optional_services(schedule: Object) -> set[Key]:
    entries = (entry.strip().partition("/") for entry in annotations_of(schedule).get(OPTIONAL_SERVICES, "").split(","))
    return {Key(namespace, name) for namespace, _, name in entries}


def _texts(user: Object, settings: Mapping[Ref, Object]) -> Iterator[tuple[str, str]]:
    if (pod := pod_template(user)) is None:
        yield "its externalName", user["spec"].get("externalName") or ""
        return
    for container in containers_of(pod["spec"]):
        variables: dict[str, str] = {}
        for variable in container.get("env") or ():
            if "value" in variable:
                variables[variable["name"]] = _expanded(variable["value"] or "", variables)
                yield f"the variable {variable['name']}", variables[variable["name"]]
        words = (*(container.get("command") or ()), *(container.get("args") or ()))
        yield f"the arguments of container {container['name']}", _expanded(" ".join(words), variables)
    for ref in settings_of(user):
        for value in (settings.get(ref, {}).get("data") or {}).values():
            text = base64.b64decode(value or "").decode(errors="replace") if ref.kind == "Secret" else value
            yield f"{ref.kind} {ref.name}", text or ""


def _expanded(text: str, variables: Mapping[str, str]) -> str:
    """Replace each $(NAME) whose value could be a part of a host name. Longer ones could grow without bounds."""

    def value(reference: re.Match[str]) -> str:
        return found if len(found := variables.get(reference[1], reference[0])) <= 253 else reference[0]

    return re.sub(r"\$\(([\w.-]+)\)", value, text)
