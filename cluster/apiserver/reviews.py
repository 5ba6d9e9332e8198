"""
The review APIs: TokenReview, SelfSubjectReview, and the access and rules reviews. Reviews are not stored.

Source: kubernetes, pkg/registry/authentication and pkg/registry/authorization.
"""

import datetime as dt
from collections.abc import Callable

from cluster.api.resources import Resource
from cluster.api.validation.access_reviews import validate_access_review
from cluster.api.validation.selectors import SET_OPERATORS
from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authentication.service_account_tokens import TokenRejected
from cluster.apiserver.authorization.authorizer import UnionAuthorizer
from cluster.apiserver.requests import Attributes, UserInfo, user_info as user_info
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest, NotFound, invalid
from cluster.machinery.timestamps import format_time

REVIEWS = frozenset(
    {
        ("authentication.k8s.io", "tokenreviews"),
        ("authentication.k8s.io", "selfsubjectreviews"),
        ("authorization.k8s.io", "subjectaccessreviews"),
        ("authorization.k8s.io", "localsubjectaccessreviews"),
        ("authorization.k8s.io", "selfsubjectaccessreviews"),
        ("authorization.k8s.io", "selfsubjectrulesreviews"),
    }
)
"""(group, plural) of the resources that `Reviews.handle_review` serves."""


class Reviews:
    def __init__(
        self,
        authenticator: Authenticator,
        authorizer: UnionAuthorizer,
        *,
        clock: Callable[[], dt.datetime] = utc_now,
    ) -> None:
        self._authenticator = authenticator
        self._authorizer = authorizer
        self._clock = clock

    async def handle_review(self, resource: Resource, obj: Object, user: UserInfo, namespace: str = "") -> Object:
        """
        Evaluate a review and return it with its `status`.

        Raises:
            Invalid, BadRequest: The review is incomplete or inconsistent.
            NotFound: The resource is not a review.
        """
        match resource.plural:
            case "tokenreviews":
                return await self._review_token(obj)
            case "selfsubjectreviews":
                return self._self(obj, user)
            case "subjectaccessreviews":
                _check(resource, obj)
                return await self._access(obj, _subject(obj))
            case "localsubjectaccessreviews":
                _require_namespace(obj, namespace)
                _check(resource, obj)
                return await self._access(obj, _subject(obj))
            case "selfsubjectaccessreviews":
                _check(resource, obj)
                return await self._access(obj, user)
            case "selfsubjectrulesreviews":
                return self._review_rules(obj, user)
            case _:
                raise NotFound(f"{resource.qualified} is not a review resource")

    async def _review_token(self, obj: Object) -> Object:
        spec = obj.get("spec") or {}
        token = spec.get("token")
        if not token:
            raise BadRequest("token is required for TokenReview in authentication")
        audiences = list(spec.get("audiences") or self._authenticator.audiences)
        try:
            authenticated = await self._authenticator.authenticate_token(token, audiences)
        except TokenRejected as rejected:
            return {**obj, "status": {"user": {}, "error": f"[invalid bearer token, {rejected}]"}}
        if authenticated is None:
            return {**obj, "status": {"user": {}, "error": "invalid bearer token"}}
        status: Object = {"authenticated": True, "user": user_info(authenticated.user)}
        if authenticated.audiences:
            status["audiences"] = list(authenticated.audiences)
        return {**obj, "status": status}

    def _self(self, obj: Object, user: UserInfo) -> Object:
        metadata = {"creationTimestamp": format_time(self._clock())}
        return {**obj, "metadata": metadata, "status": {"userInfo": user_info(user)}}

    async def _access(self, obj: Object, user: UserInfo) -> Object:
        decision = await self._authorizer.authorize(_attributes(obj, user))
        status: Object = {"allowed": decision.allowed}
        if decision.denied:
            status["denied"] = True
        if decision.reason:
            status["reason"] = decision.reason
        if unread := _selector_errors(obj):
            status["evaluationError"] = ", ".join(unread)
        return {**obj, "status": status}

    def _review_rules(self, obj: Object, user: UserInfo) -> Object:
        namespace = (obj.get("spec") or {}).get("namespace")
        if not namespace:
            raise BadRequest("no namespace on request")
        rules, incomplete, error = self._authorizer.rules_for(user, namespace)
        status: Object = {"resourceRules": [], "nonResourceRules": [], "incomplete": incomplete}
        for rule in rules:
            rule_object = rule.to_object()
            if rule.resources:
                rule_object.pop("nonResourceURLs", None)
                status["resourceRules"].append(rule_object)
            if rule.non_resource_urls:
                urls = {"verbs": rule_object["verbs"], "nonResourceURLs": list(rule.non_resource_urls)}
                status["nonResourceRules"].append(urls)
        if error:
            status["evaluationError"] = error
        # Upstream returns a new object, without the submitted spec or metadata.
        return {"kind": obj["kind"], "apiVersion": obj["apiVersion"], "metadata": {}, "spec": {}, "status": status}


def _selector_errors(obj: Object) -> list[str]:
    """Return errors for selectors with unknown operators, which newer clients may send. They are ignored."""
    attributes, errors = (obj.get("spec") or {}).get("resourceAttributes") or {}, []
    for key in ("fieldSelector", "labelSelector"):
        operators = [
            requirement.get("operator") for requirement in (attributes.get(key) or {}).get("requirements") or ()
        ]
        known = [operator in SET_OPERATORS for operator in operators]
        if not all(known):
            effect = "partially ignored" if any(known) else "ignored"
            errors.append(f"spec.resourceAttributes.{key} {effect} due to parse error")
    return errors


def _check(resource: Resource, obj: Object) -> None:
    if errors := validate_access_review(obj):
        # Upstream's error has no kind here, because its internal objects have none.
        raise invalid(resource.group, "", "", [error.as_cause() for error in errors])


def _subject(obj: Object) -> UserInfo:
    spec = obj.get("spec") or {}
    extra = {key.lower(): tuple(values or ()) for key, values in (spec.get("extra") or {}).items()}
    return UserInfo(spec.get("user") or "", tuple(spec.get("groups") or ()), spec.get("uid") or "", extra)


def _attributes(obj: Object, user: UserInfo) -> Attributes:
    spec = obj.get("spec") or {}
    if attributes := spec.get("resourceAttributes"):
        return Attributes(
            user=user,
            verb=attributes.get("verb") or "",
            group=attributes.get("group") or "",
            version=attributes.get("version") or "",
            resource=attributes.get("resource") or "",
            subresource=attributes.get("subresource") or "",
            namespace=attributes.get("namespace") or "",
            name=attributes.get("name") or "",
            label_selector=_selector(attributes.get("labelSelector")),
            field_selector=_selector(attributes.get("fieldSelector")),
        )
    attributes = spec.get("nonResourceAttributes") or {}
    return Attributes(user=user, verb=attributes.get("verb") or "", path=attributes.get("path") or "")


def _selector(selector: Object | None) -> str:
    """Format a selector as a string, from `rawSelector` or from its requirements."""
    if not selector:
        return ""
    if raw := selector.get("rawSelector"):
        return str(raw)
    terms = []
    for requirement in selector.get("requirements") or ():
        key, operator = requirement.get("key") or "", requirement.get("operator")
        values = requirement.get("values") or []
        match operator:
            case "In" if len(values) == 1:
                terms.append(f"{key}={values[0]}")
            case "NotIn" if len(values) == 1:
                terms.append(f"{key}!={values[0]}")
            case "In" | "NotIn":
                terms.append(f"{key} {operator.lower()} ({','.join(values)})")
            case "Exists":
                terms.append(key)
            case "DoesNotExist":
                terms.append(f"!{key}")
            case _:
                continue  # as upstream, ignore unknown operators
    return ",".join(terms)


def _require_namespace(obj: Object, namespace: str) -> None:
    metadata = obj.setdefault("metadata", {})
    if (metadata.setdefault("namespace", namespace) or namespace) != namespace:
        raise BadRequest("namespace on object does not match namespace on request")
