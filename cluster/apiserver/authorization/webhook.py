"""
Webhook authorization: posts a SubjectAccessReview for each request and caches the decision.

Source: k8s.io/apiserver, plugin/pkg/authorizer/webhook and pkg/authorization/cel.
"""

import hashlib
import logging
from collections.abc import Callable
from dataclasses import dataclass

import orjson

from cluster.apiserver.requests import Attributes, Decision
from cluster.apiserver.webhooks.kubeconfig import KubeconfigWebhook, WebhookError, post_with_backoff
from cluster.clock import monotonic
from cluster.machinery.labels import Selector
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest

log = logging.getLogger(__name__)

INITIAL_BACKOFF = 0.5
"""Seconds before the first retry."""
NO_OPINION, DENY = "NoOpinion", "Deny"
_MAX_CACHED_ATTRIBUTE_BYTES = 10_000
"""Decisions are not cached if the client-controlled attributes are this large, to prevent memory exhaustion."""


@dataclass(frozen=True, slots=True)
class AccessWebhookSettings:
    version: str = "v1"
    allowed_ttl: float = 300.0
    """Seconds to cache a decision; 0 disables caching."""
    denied_ttl: float = 30.0
    failure_policy: str = NO_OPINION
    """The decision if the webhook or a match condition fails."""
    conditions: tuple[str, ...] = ()
    """CEL expressions over `request` (the review's spec). The webhook is called only if all are true."""


class AccessWebhook:
    def __init__(
        self,
        client: KubeconfigWebhook,
        settings: AccessWebhookSettings,
        *,
        initial_backoff: float = INITIAL_BACKOFF,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._client = client
        self.settings = settings
        self.initial_backoff = initial_backoff
        self._clock = clock
        self._cache: Memo[bytes, tuple[float, Decision]] = Memo("webhook_decisions", 4 * MIB, expires=False)

    async def authorize(self, attributes: Attributes) -> Decision:
        spec = review_spec(attributes, selectors=self.settings.version == "v1")
        if self.settings.conditions:
            skipped = self._check_conditions(spec)
            if isinstance(skipped, Decision):
                return skipped
        encoded = orjson.dumps(spec, option=orjson.OPT_SORT_KEYS)
        digest = hashlib.sha256(encoded).digest()
        known = self._cache.get(digest)
        if known is not None and self._clock() < known[0]:
            return known[1]
        try:
            decision = await self._review(spec)
        except WebhookError as error:
            log.error("the authorization webhook failed: %s", error)
            return self._failure_decision()
        ttl = self.settings.allowed_ttl if decision.allowed else self.settings.denied_ttl
        if ttl and _client_controlled_bytes(attributes) < _MAX_CACHED_ATTRIBUTE_BYTES:
            self._cache.put(digest, (self._clock() + ttl, decision))
        return decision

    async def close(self) -> None:
        await self._client.close()

    def _check_conditions(self, spec: Object) -> Decision | None:
        """Return None if the webhook must be called, otherwise the decision. A false condition overrides errors."""
        from cluster.apiserver.authorization import webhook_conditions  # imports the CEL engine only if needed

        errors = []
        for expression in self.settings.conditions:
            try:
                if webhook_conditions.value(expression, spec) is not True:
                    return Decision(False)
            except ValueError as error:
                errors.append(str(error))
        if not errors:
            return None
        log.error("cannot evaluate the match conditions of the authorization webhook: %s", "; ".join(errors))
        return self._failure_decision()

    def _failure_decision(self) -> Decision:
        denies = self.settings.failure_policy == DENY
        return Decision(False, "the authorization webhook failed" if denies else "", denied=denies)

    async def _review(self, spec: Object) -> Decision:
        review = {
            "kind": "SubjectAccessReview",
            "apiVersion": f"authorization.k8s.io/{self.settings.version}",
            "metadata": {},
            "spec": spec if self.settings.version == "v1" else _as_v1beta1(spec),
        }
        response = await post_with_backoff(self._client, orjson.dumps(review), initial=self.initial_backoff)
        status = response.get("status")
        if not isinstance(status, dict):
            raise WebhookError("the response has no status", 500)
        allowed, denied = status.get("allowed") is True, status.get("denied") is True
        reason = status.get("reason")
        if allowed and denied:
            log.error("the authorization webhook returned both allow and deny response")
        return Decision(allowed and not denied, reason if isinstance(reason, str) else "", denied=denied)


def review_spec(a: Attributes, *, selectors: bool = True) -> Object:
    """Return the SubjectAccessReview spec for the attributes."""
    spec: Object = {}
    if a.is_resource:
        fields = {
            "namespace": a.namespace, "verb": a.verb, "group": a.group, "version": a.version, "resource": a.resource,
            "subresource": a.subresource, "name": a.name,
        }  # fmt: skip
        resource_attributes: Object = {key: value for key, value in fields.items() if value}
        if selectors:
            for name, text in (("labelSelector", a.label_selector), ("fieldSelector", a.field_selector)):
                if text and (requirements := _requirements(text)):
                    resource_attributes[name] = {"requirements": requirements}
        spec["resourceAttributes"] = resource_attributes
    else:
        spec["nonResourceAttributes"] = {"path": a.path, "verb": a.verb}
    user = a.user
    identity = {
        "user": user.name,
        "groups": list(user.groups),
        "uid": user.uid,
        "extra": {key: list(values) for key, values in user.extra.items()},
    }
    spec.update((key, value) for key, value in identity.items() if value)
    return spec


def _requirements(text: str) -> list[Object]:
    """Return a selector's requirements, or none if it cannot be parsed, so that the request never appears narrower."""
    names = {"in": "In", "notin": "NotIn", "exists": "Exists", "!": "DoesNotExist"}
    try:
        parsed = Selector.parse(text).requirements
    except BadRequest:
        return []
    requirements: list[Object] = []
    for term in parsed:
        if (operator := names.get(term.operator)) is None:
            return []
        requirement: Object = {"key": term.key, "operator": operator}
        if operator in ("In", "NotIn"):
            requirement["values"] = sorted(term.values)
        requirements.append(requirement)
    return requirements


def _as_v1beta1(spec: Object) -> Object:
    """Convert the spec to v1beta1, in which `groups` is named `group`."""
    return {("group" if key == "groups" else key): value for key, value in spec.items()}


def _client_controlled_bytes(a: Attributes) -> int:
    return sum(
        map(
            len,
            (
                a.namespace,
                a.verb,
                a.group,
                a.version,
                a.resource,
                a.subresource,
                a.name,
                a.path,
                a.label_selector,
                a.field_selector,
            ),
        )
    )
