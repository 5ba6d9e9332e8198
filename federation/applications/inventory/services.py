"""Finds the Services of other namespaces that a workload names. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.data.applications.service_names import services_named_in, texts_in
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


def optional_services(schedule: Object) -> set[Key]:
    entries = (entry.strip().partition("/") for entry in annotations_of(schedule).get(OPTIONAL_SERVICES, "").split(","))
    return {Key(namespace, name) for namespace, _, name in entries}


def _texts(user: Object, settings: Mapping[Ref, Object]) -> Iterator[tuple[str, str]]:
    if (pod := pod_template(user)) is None:
        yield "its externalName", user["spec"].get("externalName") or ""
    else:
        yield from texts_in(pod, {(ref.kind, ref.name): settings.get(ref, {}) for ref in settings_of(user)})
