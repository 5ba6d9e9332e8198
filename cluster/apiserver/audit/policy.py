"""
The audit policy (`--audit-policy-file`, audit.k8s.io/v1): which requests are logged, and at what level.

Pure functions. The first matching rule applies; a request that matches no rule is not logged.
Source: k8s.io/apiserver, pkg/audit/policy and pkg/apis/audit/validation.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum, StrEnum
from typing import Any, NamedTuple

from cluster.apiserver.requests import Attributes
from cluster.machinery.config_files import ConfigReader, Fields, parse
from cluster.machinery.field_errors import FieldError, invalid, not_supported, required
from cluster.machinery.names import dns_subdomain


class Level(IntEnum):
    """The audit level. Each level includes the ones before it."""

    NONE = 0
    METADATA = 1
    REQUEST = 2
    REQUEST_RESPONSE = 3


class Stage(StrEnum):
    REQUEST_RECEIVED = "RequestReceived"
    RESPONSE_STARTED = "ResponseStarted"
    RESPONSE_COMPLETE = "ResponseComplete"
    PANIC = "Panic"


LEVEL_NAMES = {
    "None": Level.NONE,
    "Metadata": Level.METADATA,
    "Request": Level.REQUEST,
    "RequestResponse": Level.REQUEST_RESPONSE,
}
NAMES_BY_LEVEL = {level: name for name, level in LEVEL_NAMES.items()}


@dataclass(frozen=True, slots=True)
class Resources:
    """Resources of one API group: `pods`, `pods/log`, `*/status`, `pods/*`. An empty list matches all."""

    group: str
    resources: tuple[str, ...]
    names: tuple[str, ...]

    def matches(self, a: Attributes) -> bool:
        if self.group != a.group:
            return False
        if not self.resources:
            return True
        if self.names and a.name not in self.names:
            return False
        qualified = f"{a.resource}/{a.subresource}" if a.subresource else a.resource
        return any(
            pattern in ("*", qualified)
            or (a.subresource and pattern == f"*/{a.subresource}")
            or pattern == f"{a.resource}/*"
            for pattern in self.resources
        )


@dataclass(frozen=True, slots=True)
class AuditConfig:
    """The audit settings that apply to one request."""

    level: Level
    omitted: frozenset[Stage]
    omit_managed_fields: bool


@dataclass(frozen=True, slots=True)
class Rule:
    decided: AuditConfig
    users: tuple[str, ...]
    groups: tuple[str, ...]
    verbs: tuple[str, ...]
    namespaces: tuple[str, ...]
    resources: tuple[Resources, ...]
    urls: tuple[str, ...]

    def matches(self, a: Attributes, *, known: bool) -> bool:
        """Return whether the rule matches. If authentication failed, `known` is false and no user rule matches."""
        if self.users and not (known and a.user.name in self.users):
            return False
        if self.groups and not (known and any(group in self.groups for group in a.user.groups)):
            return False
        if self.verbs and a.verb not in self.verbs:
            return False
        if self.namespaces or self.resources:
            if not a.is_resource or (self.namespaces and a.namespace not in self.namespaces):
                return False
            return not self.resources or any(resources.matches(a) for resources in self.resources)
        if self.urls:
            return not a.is_resource and any(_covers(pattern, a.path) for pattern in self.urls)
        return True


@dataclass(frozen=True, slots=True)
class Policy:
    rules: tuple[Rule, ...]

    def decide(self, attributes: Attributes, *, known: bool = True) -> AuditConfig:
        for rule in self.rules:
            if rule.matches(attributes, known=known):
                return rule.decided
        return _NOT_AUDITED

    @property
    def depends_on_names(self) -> bool:
        """Whether requests that differ only in the object's name can match different rules."""
        return any(resources.names for rule in self.rules for resources in rule.resources)


_NOT_AUDITED = AuditConfig(Level.NONE, frozenset(), omit_managed_fields=False)


def _covers(pattern: str, path: str) -> bool:
    return pattern in ("*", path) or (pattern.endswith("*") and path.startswith(pattern.rstrip("*")))


def load(data: bytes, path: str) -> Policy:
    """
    Parse a policy file.

    Raises:
        ValueError: The policy is invalid. The message names the file and lists all errors.
    """
    document, reader = parse(data, path, "Policy", ("audit.k8s.io/v1",))
    reader.known(document, "", ("kind", "apiVersion", "metadata", "rules", "omitStages", "omitManagedFields"))
    shared = _Shared(
        _stages(reader, document.get("omitStages"), "omitStages"),
        reader.flag(document.get("omitManagedFields"), "omitManagedFields"),
    )
    rules = tuple(_rule(reader, rule, at, shared) for at, rule in reader.objects(document.get("rules"), "rules"))
    if not rules:
        reader.errors.append(required("rules", "loaded illegal policy with 0 rules"))
    reader.finish("audit Policy")
    return Policy(rules)


class _Shared(NamedTuple):
    omitted: frozenset[Stage]
    omit_managed_fields: bool


_RULE = (
    "level", "users", "userGroups", "verbs", "namespaces", "resources", "nonResourceURLs", "omitStages",
    "omitManagedFields",
)  # fmt: skip


def _rule(reader: ConfigReader, fields: Fields, path: str, shared: _Shared) -> Rule:
    reader.known(fields, path, _RULE)
    level = reader.text(fields.get("level"), f"{path}.level")
    if not level:
        reader.errors.append(required(f"{path}.level"))
    elif level not in LEVEL_NAMES:
        reader.errors.append(not_supported(f"{path}.level", level, list(LEVEL_NAMES)))
    urls = reader.strings(fields.get("nonResourceURLs"), f"{path}.nonResourceURLs")
    reader.errors += _url_errors(urls, f"{path}.nonResourceURLs")
    if urls and (fields.get("resources") or fields.get("namespaces")):
        detail = "rules cannot apply to both regular resources and non-resource URLs"
        reader.errors.append(invalid(f"{path}.nonResourceURLs", list(urls), detail))
    own = fields.get("omitManagedFields")
    listed = reader.objects(fields.get("resources"), f"{path}.resources")
    return Rule(
        AuditConfig(
            LEVEL_NAMES.get(level, Level.NONE),
            shared.omitted | _stages(reader, fields.get("omitStages"), f"{path}.omitStages"),
            omit_managed_fields=reader.flag(own, f"{path}.omitManagedFields", shared.omit_managed_fields),
        ),
        reader.strings(fields.get("users"), f"{path}.users"),
        reader.strings(fields.get("userGroups"), f"{path}.userGroups"),
        reader.strings(fields.get("verbs"), f"{path}.verbs"),
        reader.strings(fields.get("namespaces"), f"{path}.namespaces"),
        tuple(_resources(reader, entry, at) for at, entry in listed),
        urls,
    )


def _resources(reader: ConfigReader, fields: Fields, path: str) -> Resources:
    reader.known(fields, path, ("group", "resources", "resourceNames"))
    group = reader.text(fields.get("group"), f"{path}.group")
    if group and (problems := dns_subdomain(group)):
        reader.errors.append(invalid(f"{path}.group", group, ",".join(problems)))
    kinds = reader.strings(fields.get("resources"), f"{path}.resources")
    names = reader.strings(fields.get("resourceNames"), f"{path}.resourceNames")
    if names and not kinds:
        detail = "using resourceNames requires at least one resource"
        reader.errors.append(invalid(f"{path}.resourceNames", list(names), detail))
    return Resources(group, kinds, names)


def _url_errors(urls: Sequence[str], path: str) -> list[FieldError]:
    errors = []
    for at, url in enumerate(urls):
        if url != "*" and not url.startswith("/"):
            errors.append(invalid(f"{path}[{at}]", url, "non-resource URL rules must begin with a '/' character"))
        if url != "*" and "*" in url[:-1]:
            detail = "non-resource URL wildcards '*' must be the final character of the rule"
            errors.append(invalid(f"{path}[{at}]", url, detail))
    return errors


def _stages(reader: ConfigReader, value: Any, path: str) -> frozenset[Stage]:
    stages = set()
    for at, word in enumerate(reader.strings(value, path)):
        if word in tuple(Stage):
            stages.add(Stage(word))
        else:
            reader.errors.append(invalid(f"{path}[{at}]", word, "allowed stages are " + ",".join(Stage)))
    return frozenset(stages)
