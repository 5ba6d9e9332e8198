"""
Matches a request against an admission webhook and calls the webhook. Both webhook plugins use this.

Source: k8s.io/apiserver, pkg/admission/plugin/webhook/generic/webhook.go (matching) and the dispatchers in .../mutating
and .../validating (failure handling).
"""

import logging
import time
import uuid

from cluster.api.resources import Resource
from cluster.apiserver.requests import AdmissionRequest, Authorizer, ObjectReader, refuse
from cluster.apiserver.webhooks import admission_review, metrics
from cluster.apiserver.webhooks.admission_review import AdmissionResponse, BadReviewError, VersionedRequest
from cluster.apiserver.webhooks.client import CallError, WebhookClient
from cluster.apiserver.webhooks.hooks import Hook
from cluster.apiserver.webhooks.versions import Versions
from cluster.machinery.causes import Cause
from cluster.machinery.status_errors import InternalError

log = logging.getLogger(__name__)

_WARNING_LENGTH = 1024


class WebhookCaller:
    """Calls the webhooks of one type: `admit` (mutating) or `validating`."""

    def __init__(
        self,
        form: str,
        reader: ObjectReader,
        authorizer: Authorizer | None,
        client: WebhookClient,
        versions: Versions,
        counts: metrics.WebhookMetrics,
    ) -> None:
        self._webhook_type = form
        self._mutating = form == "admit"
        self._reader = reader
        self._authorizer = authorizer
        self._client = client
        self._versions = versions
        self._counts = counts

    async def match_request(self, hook: Hook, request: AdmissionRequest) -> VersionedRequest | None:
        """
        Return the request in the version that the webhook matches, or None if it does not match.

        Raises Forbidden if a matchCondition cannot be evaluated, and NotFound if the namespace does not exist.
        """
        resource = self._matching_version(hook, request)
        if resource is None or not hook.selectors.match_object(request):
            return None
        if not await hook.selectors.match_namespace(request, self._reader):
            return None
        versioned = await self._convert(request, resource)
        if hook.conditions is None:
            return versioned
        match = await hook.conditions.evaluate(
            request, self._authorizer, matched_as=resource, obj=versioned.obj, old=versioned.old
        )
        if match.error:
            raise refuse(request, match.error)
        if not match.matches:
            self._counts.excluded(hook.name, self._webhook_type, request.operation)
            return None
        return versioned

    def _matching_version(self, hook: Hook, request: AdmissionRequest) -> Resource | None:
        """Return the resource version in which a rule matches the request, or None."""
        if any(rule.matches(request) for rule in hook.rules):
            return request.resource
        if not hook.equivalent:
            return None
        others = self._versions.others(request.resource)
        return next((resource for rule in hook.rules for resource in others if rule.matches(request, resource)), None)

    async def _convert(self, request: AdmissionRequest, resource: Resource) -> VersionedRequest:
        obj, old = request.obj, request.old
        # A subresource object such as a Scale is the same for every version of its parent.
        if resource is request.resource or not _has_resource_kind(request):
            return VersionedRequest(resource, obj, old)
        return VersionedRequest(
            resource,
            await self._versions.to_version(obj, resource) if obj is not None else None,
            await self._versions.to_version(old, resource) if old is not None else None,
        )

    async def call(
        self, hook: Hook, request: AdmissionRequest, versioned: VersionedRequest, position: str
    ) -> AdmissionResponse | None:
        """
        Call the webhook and return its response, or None if it failed under failure policy Ignore.

        `position` is its position in the call order, for audit annotations. Raises ApiError if the webhook denies the
        request or fails under failure policy Fail.
        """
        operation = request.operation
        if request.dry_run and not hook.dry_run:
            self._counts.rejected(hook.name, self._webhook_type, operation, metrics.INTERNAL, 0)
            raise admission_review.no_dry_run(hook.name)
        began = time.perf_counter()
        try:
            response = await self._send_review(hook, request, versioned)
        except (CallError, BadReviewError) as error:
            code = error.code if isinstance(error, CallError) else 200
            rejected = not hook.fails_open
            spent = time.perf_counter() - began
            self._counts.called(hook.name, self._webhook_type, operation, spent, code, rejected=rejected)
            step = "failed to call webhook" if isinstance(error, CallError) else "received invalid webhook response"
            if rejected:
                self._counts.rejected(hook.name, self._webhook_type, operation, metrics.CALLING, 0)
                log.warning("failed calling webhook, failing closed %s: %s: %s", hook.name, step, error)
                raise InternalError(
                    f'Internal error occurred: failed calling webhook "{hook.name}": {step}: {error}'
                ).because(Cause("WebhookDown", hook.name)) from None
            self._counts.failed_open(hook.name, self._webhook_type)
            log.warning("failed calling webhook, failing open %s: %s: %s", hook.name, step, error)
            form = "mutating" if self._mutating else "validating"
            request.annotations[f"failed-open.{form}.webhook.admission.k8s.io/{position}"] = hook.name
            return None
        spent = time.perf_counter() - began
        self._counts.called(hook.name, self._webhook_type, operation, spent, 200, rejected=not response.allowed)
        request.warnings.extend(shown for text in response.warnings if (shown := _printable(text)))
        for key, value in response.annotations.items():
            request.annotations[f"{hook.name}/{key}"] = value
        if not response.allowed:
            rejection = admission_review.rejection(hook.name, response.status)
            self._counts.rejected(hook.name, self._webhook_type, operation, metrics.NO_ERROR, rejection.http_code)
            raise rejection.because(Cause("WebhookDenied", hook.name))
        return response

    async def _send_review(
        self, hook: Hook, request: AdmissionRequest, versioned: VersionedRequest
    ) -> AdmissionResponse:
        if not hook.review:
            raise CallError(
                "could not create admission objects: webhook does not accept known AdmissionReview versions"
            )
        uid = str(uuid.uuid4())
        review = admission_review.review(hook.review, uid, request, versioned)
        response = await self._client.post(hook.address, review, hook.seconds)
        return admission_review.parse_response(response, hook.review, uid, mutating=self._mutating)


def _has_resource_kind(request: AdmissionRequest) -> bool:
    """Return whether the request's objects have the resource's own kind, rather than a subresource's."""
    obj = request.obj or request.old or {}
    return obj.get("kind") == request.resource.kind and obj.get("apiVersion") == request.resource.api_version


def _printable(text: str) -> str:
    return "".join(letter for letter in text if letter.isprintable())[:_WARNING_LENGTH]
