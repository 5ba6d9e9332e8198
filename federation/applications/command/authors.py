"""Decides whether a person or a program has written an object of a namespace, from its managers and from RBAC."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from cluster.api.resources import Resource, named
from cluster.client.rest import ApiClient
from cluster.data.applications import writers
from cluster.data.applications.carrying.table import RBAC, is_custom
from cluster.data.applications.objects import HELM_NAME
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import pod_of
from cluster.data.applications.writers import DECLARED, declares, entries_of, is_person, keys_of, managers_of
from cluster.data.kinds import KEYED_KINDS, kind_of
from cluster.machinery.objects import Object, annotations_of, name_of
from federation.membership.retention.marks import is_managed
from federation.migration.promote import awaits_handover

Kinds = Mapping[tuple[str, str], Resource]
"""The resources of a cluster, by apiVersion and kind."""
_IMPERATIVE = ("kubectl-create", "kubectl-patch", "kubectl-replace")
_WRITING = frozenset({"*", "create", "update", "patch"})


@dataclass(frozen=True, kw_only=True, slots=True)
class Authors:
    kinds: Kinds = field(default_factory=dict)
    rules: Sequence[tuple[str, Object]] = ()
    """What the namespace's ServiceAccounts may do there: the name of one, or "" for all, and a rule."""
    scripts: Collection[str] = ()
    """The ServiceAccounts of the Pods that run kubectl."""
    released: Collection[tuple[str, str]] = ()
    """The kinds and names of the objects that Helm's releases have in the namespace."""
    tools: Collection[str] = ()
    """Field managers that are not known, and have deployed the application."""

    def with_workloads(self, workloads: Sequence[Object], templates: Iterable[Object]) -> "Authors":
        """Learn the tools from the federation's workloads. If none is declared, the member's writer deployed them."""
        own = [obj for obj in workloads if not is_managed(obj) or awaits_handover(obj)]
        deployed = [*templates, *(() if len(own) < len(workloads) or any(map(self.is_declared, own)) else own)]
        return replace(self, tools={name for obj in deployed for name in managers_of(obj) if not is_person(name)})

    def is_declared(self, obj: Object) -> bool:
        if DECLARED in annotations_of(obj) or (kind_of(obj), name_of(obj)) in self.released:
            return annotations_of(obj).get(DECLARED) != "false"
        if not (managers := managers_of(obj)):  # such as an empty object, which never gets any
            is_data = kind_of(obj) in KEYED_KINDS or (is_custom(obj) and bool(self.accounts_writing(obj)))
            return writers.is_declared(obj) or not is_data
        people = managers - self._programs(obj)
        return people == managers or any(declares(name) or not is_person(name) for name in people)

    def programs_in(self, obj: Object) -> frozenset[str]:
        """Return the field managers whose keys of a declared ConfigMap or Secret stay with the member."""
        programs = self._programs(obj) if kind_of(obj) in KEYED_KINDS else set()
        is_shared = is_managed(obj) or programs < managers_of(obj)
        return frozenset(programs if is_shared and annotations_of(obj).get(DECLARED) != "true" else ())

    def accounts_writing(self, obj: Object) -> set[str]:
        """Return the ServiceAccounts of the namespace that may write the object."""
        resource = self.kinds[obj["apiVersion"], obj["kind"]]
        return {
            account
            for account, rule in self.rules
            if _WRITING.intersection(rule.get("verbs") or ())
            and {"*", resource.group} & {*(rule.get("apiGroups") or ())}
            and {"*", resource.plural} & {*(rule.get("resources") or ())}
            and name_of(obj) in (rule.get("resourceNames") or [name_of(obj)])
        }

    def _programs(self, obj: Object) -> set[str]:
        is_data, is_released = kind_of(obj) in KEYED_KINDS, (kind_of(obj), name_of(obj)) in self.released
        accounts = self.accounts_writing(obj) if is_data or is_custom(obj) else set()
        # A program that embeds Helm writes under its own name.
        helm = [each for each in entries_of(obj) if ("metadata", "annotations", HELM_NAME) in keys_of(each)]

        def is_program(manager: str) -> bool:
            if is_released and manager in map(writers.manager_of, helm):
                return False
            if not is_person(manager):
                return manager not in self.tools or bool(accounts)
            if not (is_data and accounts and writers.may_be_script(manager)):
                return False
            return manager in _IMPERATIVE or any(each in accounts or "" in accounts for each in self.scripts)

        return set(filter(is_program, managers_of(obj)))


async def read_authors(member: ApiClient, kinds: Kinds, namespace: str, objects: Sequence[Object]) -> Authors:
    """Read what the namespace's programs may write. Raises ApiError."""
    if not objects:
        return Authors(kinds=kinds)
    shared = [named(f"{plural}.{RBAC}") for plural in ("clusterroles", "clusterrolebindings")]
    access = [obj for obj in objects if obj["apiVersion"].startswith(RBAC)]
    access += [obj for resource in shared for obj in await list_all(member, resource)]
    pods = filter(_runs_kubectl, filter(None, map(pod_of, objects)))
    scripts = {pod["spec"].get("serviceAccountName") or "default" for pod in pods}
    return Authors(kinds=kinds, rules=list(_rules(access, namespace)), scripts=scripts)


def _rules(access: Sequence[Object], namespace: str) -> Iterator[tuple[str, Object]]:
    roles = {(obj["kind"], name_of(obj)): obj.get("rules") or () for obj in access}
    for binding in (obj for obj in access if "roleRef" in obj):
        rules = roles.get((binding["roleRef"]["kind"], binding["roleRef"]["name"]), ())
        for subject in binding.get("subjects") or ():
            home = subject.get("namespace") or binding["metadata"].get("namespace")
            if subject["kind"] == "ServiceAccount" and home == namespace:
                yield from ((subject["name"], rule) for rule in rules)
            elif subject["name"] in ("system:serviceaccounts", f"system:serviceaccounts:{namespace}"):
                yield from (("", rule) for rule in rules)


def _runs_kubectl(pod: Object) -> bool:
    containers = [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]
    return any("kubectl" in str(each.get(name)) for each in containers for name in ("image", "command", "args"))
