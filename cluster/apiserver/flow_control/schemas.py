"""
Matches requests to FlowSchemas and computes their flow distinguishers.

Pure functions. Source: k8s.io/apiserver, pkg/util/flowcontrol/rule.go.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.apiserver.requests import Attributes, UserInfo
from cluster.machinery.objects import Object

_SERVICE_ACCOUNT = "system:serviceaccount:"
ANY = "*"


@dataclass(frozen=True, slots=True)
class Subjects:
    users: frozenset[str]
    groups: frozenset[str]
    accounts: frozenset[tuple[str, str]]
    """(namespace, name), where the name `*` matches all service accounts in the namespace."""

    def include(self, user: UserInfo) -> bool:
        if ANY in self.users or user.name in self.users:
            return True
        if ANY in self.groups or not self.groups.isdisjoint(user.groups):
            return True
        if self.accounts and user.name.startswith(_SERVICE_ACCOUNT):
            namespace, _, name = user.name[len(_SERVICE_ACCOUNT) :].partition(":")
            return (namespace, name) in self.accounts or (namespace, ANY) in self.accounts
        return False


@dataclass(frozen=True, slots=True)
class ResourceRule:
    verbs: frozenset[str]
    groups: frozenset[str]
    resources: frozenset[str]
    cluster_scope: bool
    namespaces: frozenset[str]

    def matches(self, attributes: Attributes) -> bool:
        resource = f"{attributes.resource}/{attributes.subresource}" if attributes.subresource else attributes.resource
        in_scope = _includes(self.namespaces, attributes.namespace) if attributes.namespace else self.cluster_scope
        return (
            in_scope
            and _includes(self.verbs, attributes.verb)
            and _includes(self.groups, attributes.group)
            and _includes(self.resources, resource)
        )


@dataclass(frozen=True, slots=True)
class PathRule:
    verbs: frozenset[str]
    paths: tuple[str, ...]

    def matches(self, attributes: Attributes) -> bool:
        return _includes(self.verbs, attributes.verb) and any(
            _path_matches(pattern, attributes.path) for pattern in self.paths
        )


@dataclass(frozen=True, slots=True)
class Rule:
    subjects: Subjects
    resources: tuple[ResourceRule, ...]
    paths: tuple[PathRule, ...]

    def matches(self, attributes: Attributes) -> bool:
        if not self.subjects.include(attributes.user):
            return False
        rules: tuple[ResourceRule, ...] | tuple[PathRule, ...] = (
            self.resources if attributes.is_resource else self.paths
        )
        return any(rule.matches(attributes) for rule in rules)


@dataclass(frozen=True, slots=True)
class FlowSchema:
    name: str
    uid: str
    level: str
    """The name of the PriorityLevelConfiguration."""
    precedence: int
    distinguisher: str
    """ByUser, ByNamespace, or empty if all requests form one flow."""
    rules: tuple[Rule, ...]

    def matches(self, attributes: Attributes) -> bool:
        return any(rule.matches(attributes) for rule in self.rules)

    def flow_of(self, attributes: Attributes) -> str:
        """Return the request's flow distinguisher."""
        match self.distinguisher:
            case "ByUser":
                return attributes.user.name
            case "ByNamespace":
                return attributes.namespace
            case _:
                return ""


_ANYTHING = frozenset({ANY})


def _mandatory(name: str, group: str, precedence: int, distinguisher: str) -> FlowSchema:
    everything = ResourceRule(_ANYTHING, _ANYTHING, _ANYTHING, cluster_scope=True, namespaces=_ANYTHING)
    subjects = Subjects(frozenset(), frozenset({group}), frozenset())
    rule = Rule(subjects, (everything,), (PathRule(_ANYTHING, (ANY,)),))
    return FlowSchema(name, "", name, precedence, distinguisher, (rule,))


EXEMPT = _mandatory("exempt", "system:masters", 1, "")
CATCH_ALL = _mandatory("catch-all", ANY, 10_000, "ByUser")
"""These two schemas apply even if their objects have not been created yet or have been deleted."""


def read_schema(obj: Object) -> FlowSchema:
    """Parse a stored (and therefore defaulted and valid) FlowSchema."""
    metadata, spec = obj["metadata"], obj["spec"]
    return FlowSchema(
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        level=spec["priorityLevelConfiguration"]["name"],
        precedence=spec["matchingPrecedence"],
        distinguisher=(spec.get("distinguisherMethod") or {}).get("type", ""),
        rules=tuple(_rule(rule) for rule in spec.get("rules") or ()),
    )


def in_order(schemas: Iterable[FlowSchema], levels: Iterable[str]) -> list[FlowSchema]:
    """Return the schemas in matching order (by precedence, then name), omitting those whose level does not exist."""
    known = set(levels)
    by_name = {schema.name: schema for schema in schemas if schema.level in known}
    for mandatory in (EXEMPT, CATCH_ALL):
        by_name.setdefault(mandatory.name, mandatory)
    return sorted(by_name.values(), key=lambda schema: (schema.precedence, schema.name))


def _rule(rule: Object) -> Rule:
    users, groups, accounts = set(), set(), set()
    for subject in rule.get("subjects") or ():
        match subject["kind"]:
            case "User":
                users.add(subject["user"]["name"])
            case "Group":
                groups.add(subject["group"]["name"])
            case "ServiceAccount":
                account = subject["serviceAccount"]
                accounts.add((account["namespace"], account["name"]))
            case other:
                raise ValueError(f"subject kind {other!r} of a FlowSchema is neither User, Group nor ServiceAccount")
    resources = tuple(
        ResourceRule(
            verbs=frozenset(resource_rule.get("verbs") or ()),
            groups=frozenset(resource_rule.get("apiGroups") or ()),
            resources=frozenset(resource_rule.get("resources") or ()),
            cluster_scope=bool(resource_rule.get("clusterScope")),
            namespaces=frozenset(resource_rule.get("namespaces") or ()),
        )
        for resource_rule in rule.get("resourceRules") or ()
    )
    paths = tuple(
        PathRule(frozenset(path_rule.get("verbs") or ()), tuple(path_rule.get("nonResourceURLs") or ()))
        for path_rule in rule.get("nonResourceRules") or ()
    )
    return Rule(Subjects(frozenset(users), frozenset(groups), frozenset(accounts)), resources, paths)


def _includes(values: frozenset[str], value: str) -> bool:
    return ANY in values or value in values


def _path_matches(pattern: str, path: str) -> bool:
    if pattern in (ANY, path):
        return True
    return pattern.endswith("/*") and path.startswith(pattern[:-1])
