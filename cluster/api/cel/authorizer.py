"""
The CEL `authorizer` variable, which checks permissions of the requesting user or of a service account.

The caller makes the decisions: an expression that needs an unknown decision raises `NeedsDecision` and is evaluated
again once the decision is available. Source: k8s.io/apiserver, pkg/cel/library/authz.go.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

from cluster.api.cel.values import EvaluationError, Opaque, no_overload
from cluster.machinery import names


@dataclass(frozen=True, slots=True)
class AuthorizationQuery:
    """The attributes of an authorization check. Hashable, so that each check runs only once."""

    account: tuple[str, str] | None = None
    """Namespace and name of a service account, None for the request's user."""
    path: str = ""
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    verb: str = ""
    label_selector: str = ""
    field_selector: str = ""


@dataclass(frozen=True, slots=True)
class AuthorizationResult:
    allowed: bool
    reason: str = ""
    error: str = ""


class NeedsDecision(Exception):
    def __init__(self, query: AuthorizationQuery) -> None:
        super().__init__(f"undecided: {query}")
        self.question = query


KnownDecisions = Mapping[AuthorizationQuery, AuthorizationResult]


@dataclass(frozen=True, slots=True)
class AuthorizerValue(Opaque):
    known: KnownDecisions = field(compare=False)
    account: tuple[str, str] | None = None
    type_name: ClassVar[str] = "kubernetes.authorization.Authorizer"


@dataclass(frozen=True, slots=True)
class GroupCheck(Opaque):
    known: KnownDecisions = field(compare=False)
    question: AuthorizationQuery = field(default_factory=AuthorizationQuery)
    type_name: ClassVar[str] = "kubernetes.authorization.GroupCheck"


@dataclass(frozen=True, slots=True)
class Check(Opaque):
    """A path check or a resource check."""

    known: KnownDecisions = field(compare=False)
    question: AuthorizationQuery = field(default_factory=AuthorizationQuery)
    type_name: ClassVar[str] = "kubernetes.authorization.ResourceCheck"


@dataclass(frozen=True, slots=True)
class DecisionValue(Opaque):
    answer: AuthorizationResult
    type_name: ClassVar[str] = "kubernetes.authorization.Decision"


def _path(authorizer: Any, path: str) -> Check:
    if not isinstance(authorizer, AuthorizerValue):
        raise no_overload()
    if not path:
        raise EvaluationError("path must not be empty")
    return Check(authorizer.known, AuthorizationQuery(authorizer.account, path=path))


def _group(authorizer: Any, group: str) -> GroupCheck:
    if not isinstance(authorizer, AuthorizerValue):
        raise no_overload()
    return GroupCheck(authorizer.known, AuthorizationQuery(authorizer.account, group=group))


def _service_account(authorizer: Any, namespace: str, name: str) -> AuthorizerValue:
    if not isinstance(authorizer, AuthorizerValue):
        raise no_overload()
    for kind, text, check in (("name", name, names.dns_subdomain), ("namespace", namespace, names.dns_label)):
        if check(text):
            raise EvaluationError(f"Invalid service account {kind}")
    return AuthorizerValue(authorizer.known, (namespace, name))


def _resource(check: Any, resource: str) -> Check:
    if not isinstance(check, GroupCheck):
        raise no_overload()
    return Check(check.known, replace(check.question, resource=resource))


def _narrowing_function(key: str) -> Callable[[Any, str], Check]:
    def narrow(check: Any, value: str) -> Check:
        if not isinstance(check, Check) or not isinstance(value, str):
            raise no_overload()
        changed: dict[str, Any] = {key: value}
        return Check(check.known, replace(check.question, **changed))

    return narrow


def _check(check: Any, verb: str) -> DecisionValue:
    if not isinstance(check, Check) or not isinstance(verb, str):
        raise no_overload()
    query = replace(check.question, verb=verb)
    if query not in check.known:
        raise NeedsDecision(query)
    return DecisionValue(check.known[query])


FUNCTIONS: dict[str, Callable[..., Any]] = {
    "path": _path,
    "group": _group,
    "serviceAccount": _service_account,
    "resource": _resource,
    "subresource": _narrowing_function("subresource"),
    "namespace": _narrowing_function("namespace"),
    "name": _narrowing_function("name"),
    "labelSelector": _narrowing_function("label_selector"),
    "fieldSelector": _narrowing_function("field_selector"),
    "check": _check,
    "allowed": lambda decision: decision.answer.allowed,
    "reason": lambda decision: decision.answer.reason,
    "errored": lambda decision: bool(decision.answer.error),
    "error": lambda decision: decision.answer.error,
}
_AUTHORIZER, _GROUP, _PATH, _RESOURCE, _DECISION = (
    f"kubernetes.authorization.{name}"
    for name in ("Authorizer", "GroupCheck", "PathCheck", "ResourceCheck", "Decision")
)
DECLARED = f"""
{_AUTHORIZER}.path(string) {_PATH}
{_PATH}.check(string) {_DECISION}
{_AUTHORIZER}.serviceAccount(string,string) {_AUTHORIZER}
{_AUTHORIZER}.group(string) {_GROUP}
{_GROUP}.resource(string) {_RESOURCE}
{_RESOURCE}.subresource(string) {_RESOURCE}
{_RESOURCE}.namespace(string) {_RESOURCE}
{_RESOURCE}.name(string) {_RESOURCE}
{_RESOURCE}.labelSelector(string) {_RESOURCE}
{_RESOURCE}.fieldSelector(string) {_RESOURCE}
{_RESOURCE}.check(string) {_DECISION}
{_DECISION}.allowed() bool
{_DECISION}.reason() string
{_DECISION}.errored() bool
{_DECISION}.error() string
"""
