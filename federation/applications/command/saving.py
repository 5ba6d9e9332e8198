"""Plans how the objects that programs write travel with the data."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from cluster.api.resources import Resource, named
from cluster.data.applications.carrying.table import RBAC, is_custom
from cluster.data.applications.changes.privileges import USER
from cluster.data.applications.changes.saved_objects import SavedObjects
from cluster.data.applications.writers import is_declared, is_person
from cluster.data.kinds import KEYED_KINDS, kind_of
from cluster.machinery.objects import Object, name_of
from federation.applications.command.takeover import Takeover
from federation.applications.description.objects import own_object
from federation.placement.dependencies import dependencies_of

ROLES, BINDINGS = named(f"roles.{RBAC}"), named(f"rolebindings.{RBAC}")


@dataclass(frozen=True, slots=True)
class Saving:
    entries: Collection[str] = ()
    """For the schedule's `savedObjects`."""
    access: Sequence[tuple[Resource, Object, str]] = ()
    """A Role and its binding, each with the field to write, with which a restore may write the custom resources."""


def role_name(namespace: str) -> str:
    return f"{namespace}-saved-objects"


def plan_saving(takeover: Takeover, schedule: Object | None, workloads: Sequence[Object]) -> Saving:
    stored, namespace = SavedObjects.of(schedule["spec"] if schedule else {}), name_of(takeover.namespace)
    entries = {*stored.entries, *_entries(takeover, workloads)}
    kinds = SavedObjects(entries=entries).kinds
    custom = {
        (resource.group, resource.plural)
        for (version, kind), resource in takeover.authors.kinds.items()
        if is_custom(obj := {"apiVersion": version, "kind": kind}) and kind_of(obj) in kinds
    }
    return Saving(entries, _access(namespace, custom) if custom else ())


def _entries(takeover: Takeover, workloads: Sequence[Object]) -> set[str]:
    """Return the kinds, what programs write with a person's tool, and the ConfigMaps that Pods need from the data."""
    contents, authors = takeover.contents, takeover.authors
    needed = {(each.kind, each.name) for workload in workloads for each in dependencies_of(workload)}
    listed = [obj for obj in contents.saved if is_declared(obj) or (kind_of(obj), name_of(obj)) in needed]
    listed = [obj for obj in listed if kind_of(obj) != "Secret"]  # spec.secrets has them
    listed += [obj for obj in contents.filled if any(map(is_person, authors.programs_in(obj)))]
    return {*KEYED_KINDS, *map(kind_of, contents.saved), *(f"{kind_of(obj)}/{name_of(obj)}" for obj in listed)}


def _access(namespace: str, resources: Collection[tuple[str, str]]) -> list[tuple[Resource, Object, str]]:
    name = role_name(namespace)
    rules = [
        {"apiGroups": [group], "resources": [plural, f"{plural}/status"], "verbs": ["create", "patch"]}
        for group, plural in sorted(resources)
    ]
    binding = own_object(BINDINGS, namespace, name, roleRef={"apiGroup": RBAC, "kind": ROLES.kind, "name": name})
    binding["subjects"] = [{"apiGroup": RBAC, "kind": "User", "name": USER}]
    return [(ROLES, own_object(ROLES, namespace, name) | {"rules": rules}, "rules"), (BINDINGS, binding, "subjects")]
