"""
The admissionregistration.k8s.io rules and selectors that match requests to webhooks and admission policies.

Source: k8s.io/apiserver, pkg/admission/plugin/webhook/predicates/{rules,namespace,object}.
"""

from dataclasses import dataclass

from cluster.api import resources
from cluster.api.problems import kinds as problem_kinds
from cluster.api.resources import Resource
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, ObjectReader
from cluster.machinery.labels import NOTHING, Selector, selector_of
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import not_found

GROUP = "admissionregistration.k8s.io"
STATIC_SUFFIX, STATIC_UID = ".static.k8s.io", "static"
"""The end of the name, and the UID, of admission configuration from files."""
_EXEMPT = frozenset(
    {
        "mutatingadmissionpolicies",
        "mutatingadmissionpolicybindings",
        "mutatingwebhookconfigurations",
        "validatingadmissionpolicies",
        "validatingadmissionpolicybindings",
        "validatingwebhookconfigurations",
    }
)


def is_exempt(request: AdmissionRequest) -> bool:
    """
    Return whether webhooks and policies skip the request.

    They skip admission configuration, so that mistakes can be undone, and the list of problems, which must be able to
    report a webhook that is down.
    """
    group = request.resource.group
    return group == problem_kinds.GROUP or (group == GROUP and request.resource.plural in _EXEMPT)


def is_static(configuration: Object) -> bool:
    """Return whether a webhook configuration, policy or binding is from a file. No request is exempt from those."""
    return bool(configuration["metadata"].get("uid") == STATIC_UID)


def call_order(configuration: Object) -> tuple[bool, str]:
    return not is_static(configuration), configuration["metadata"]["name"]


def is_namespace(request: AdmissionRequest) -> bool:
    return request.resource.qualified == "namespaces"


def namespace_of(request: AdmissionRequest) -> str:
    """Return the namespace as webhooks and expressions see it. For a Namespace, that is its own name."""
    return request.name if is_namespace(request) else request.namespace


@dataclass(frozen=True, slots=True)
class Rule:
    operations: frozenset[str]
    groups: frozenset[str]
    versions: frozenset[str]
    resources: tuple[tuple[str, str], ...]
    """(plural, subresource) pairs, where `*` matches any."""
    scope: str
    names: frozenset[str]
    """resourceNames; empty for all."""

    @classmethod
    def of(cls, rule: Object) -> "Rule":
        split = (str(text).partition("/") for text in rule.get("resources") or ())
        return cls(
            operations=frozenset(rule.get("operations") or ()),
            groups=frozenset(rule.get("apiGroups") or ()),
            versions=frozenset(rule.get("apiVersions") or ()),
            resources=tuple((plural, subresource) for plural, _, subresource in split),
            scope=rule.get("scope") or "*",
            names=frozenset(rule.get("resourceNames") or ()),
        )

    def matches(self, request: AdmissionRequest, matched_as: Resource | None = None) -> bool:
        """Return whether the rule matches. `matched_as` is another version of the resource to match instead."""
        resource = matched_as or request.resource
        return (
            _includes(self.operations, request.operation)
            and _includes(self.groups, resource.group)
            and _includes(self.versions, resource.version)
            and any(
                plural in ("*", resource.plural) and subresource in ("*", request.subresource)
                for plural, subresource in self.resources
            )
            and self._in_scope(request)
            and (not self.names or request.name in self.names)
        )

    def _in_scope(self, request: AdmissionRequest) -> bool:
        # A Namespace is cluster-scoped.
        namespaced = bool(request.namespace) and not is_namespace(request)
        return self.scope == "*" or (self.scope == "Namespaced") == namespaced


def _includes(wanted: frozenset[str], value: str) -> bool:
    return value in wanted or "*" in wanted


@dataclass(frozen=True, slots=True)
class Selectors:
    """The namespaceSelector and objectSelector of a webhook, policy or binding."""

    namespaces: Selector
    objects: Selector

    @classmethod
    def of(cls, holder: Object) -> "Selectors":
        return cls(_selector(holder.get("namespaceSelector")), _selector(holder.get("objectSelector")))

    def match_object(self, request: AdmissionRequest) -> bool:
        """Return whether the object selector matches the old or the new object."""
        if self.objects.empty:
            return True
        return any(self._matches_object_selector(obj) for obj in (request.obj, request.old) if obj is not None)

    def _matches_object_selector(self, obj: Object) -> bool:
        # CONNECT options cannot have labels, so they never match a selector.
        return "metadata" in obj and self.objects.matches(obj["metadata"].get("labels"))

    async def match_namespace(self, request: AdmissionRequest, reader: ObjectReader) -> bool:
        """
        Return whether the namespace selector matches. Cluster-scoped objects other than Namespaces always match.

        Raises NotFound if the namespace does not exist.
        """
        if self.namespaces.empty:
            return True
        if is_namespace(request):
            if request.obj is not None and not request.subresource and request.operation in (CREATE, UPDATE):
                return self.namespaces.matches(request.obj["metadata"].get("labels"))
        elif not request.namespace:
            return True
        name = namespace_of(request)
        namespace = reader.get(resources.NAMESPACES, "", name)
        if namespace is None:  # the namespace may be too new for the cache
            namespace = await reader.get_current(resources.NAMESPACES, "", name)
        if namespace is None:
            raise not_found("", "namespaces", name)
        return self.namespaces.matches(namespace["metadata"].get("labels"))


def _selector(wanted: Object | None) -> Selector:
    """Parse a selector. None matches everything; an invalid selector (which validation rejects) matches nothing."""
    try:
        return Selector() if wanted is None else selector_of(wanted)
    except ValueError:
        return NOTHING
