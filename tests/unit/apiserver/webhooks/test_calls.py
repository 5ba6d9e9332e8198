"""Tests webhook matching and failure handling. The integration tests cover calls to real servers."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.requests import AdmissionRequest, UserInfo
from cluster.apiserver.webhooks.admission_review import VersionedRequest
from cluster.apiserver.webhooks.calls import WebhookCaller
from cluster.apiserver.webhooks.client import WebhookClient
from cluster.apiserver.webhooks.hooks import ConfiguredHooks, Hook
from cluster.apiserver.webhooks.metrics import WebhookMetrics
from cluster.apiserver.webhooks.service_resolver import ServiceResolver
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, BadRequest
from tests.fakes.object_store import FakeObjects

CONFIGURATIONS = resources.named("validatingwebhookconfigurations.admissionregistration.k8s.io")


class OneVersion:
    """A `Versions` implementation in which every resource has one version."""

    def others(self, resource: Resource) -> tuple[Resource, ...]:
        return ()

    async def to_version(self, obj: Object, resource: Resource) -> Object:
        return obj


@pytest.fixture
async def client() -> AsyncIterator[WebhookClient]:
    webhook_client = WebhookClient(ServiceResolver(FakeObjects()))
    yield webhook_client
    await webhook_client.close()


def caller(client: WebhookClient, counts: WebhookMetrics | None = None) -> WebhookCaller:
    return WebhookCaller("validating", FakeObjects(), None, client, OneVersion(), counts or WebhookMetrics())


def webhook(name: str = "h.example.com", **more: Any) -> Object:
    rule = {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    known = {"rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"], "failurePolicy": "Fail"}
    return {"name": name, "clientConfig": {"url": "https://127.0.0.1:1/x"}, **known, **more}


def request(*, dry_run: bool = False) -> AdmissionRequest:
    obj: Object = {"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "c", "namespace": "ns"}}
    user = UserInfo("u")
    return AdmissionRequest("CREATE", resources.CONFIG_MAPS, "", "ns", "c", obj, None, user, dry_run=dry_run)


async def test_webhook_with_side_effects_rejects_a_dry_run_without_being_called(client: WebhookClient) -> None:
    hook, requested = Hook.of(webhook(sideEffects="Some"), "c/h/0"), request(dry_run=True)

    with pytest.raises(BadRequest) as caught:
        await caller(client).call(
            hook, requested, VersionedRequest(requested.resource, requested.obj, None), "round_0_index_0"
        )

    assert caught.value.message == 'admission webhook "h.example.com" does not support dry run'


async def test_webhook_without_a_supported_review_version_fails(client: WebhookClient) -> None:
    hook, requested, counts = Hook.of(webhook(admissionReviewVersions=["v9"]), "c/h/0"), request(), WebhookMetrics()

    with pytest.raises(ApiError, match="webhook does not accept known AdmissionReview versions"):
        await caller(client, counts).call(
            hook, requested, VersionedRequest(requested.resource, requested.obj, None), "round_0_index_0"
        )

    assert any("rejection_count" in line and 'error_type="calling_webhook_error"' in line for line in counts.lines())


async def test_ignored_failure_adds_an_audit_annotation(client: WebhookClient) -> None:
    hook, requested = Hook.of(webhook(failurePolicy="Ignore"), "c/h/0"), request()

    assert (
        await caller(client).call(
            hook, requested, VersionedRequest(requested.resource, requested.obj, None), "round_0_index_0"
        )
        is None
    )
    assert requested.annotations == {"failed-open.validating.webhook.admission.k8s.io/round_0_index_0": "h.example.com"}


async def test_request_matches_only_webhooks_with_a_matching_rule(client: WebhookClient) -> None:
    yes, no = Hook.of(webhook(), "c/h/0"), Hook.of(webhook(rules=[]), "c/h/1")

    assert await caller(client).match_request(yes, request()) is not None
    assert await caller(client).match_request(no, request()) is None


def configuration(name: str, *webhooks: Object) -> Object:
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": name},
        "webhooks": list(webhooks),
    }


def test_hooks_are_ordered_by_configuration_and_reloaded_on_change() -> None:
    objects = FakeObjects(configuration("b", webhook("b1.h.io"), webhook("b0.h.io")))
    hooks = ConfiguredHooks(objects, CONFIGURATIONS)
    before = hooks.current()
    assert [hook.name for hook in before] == ["b1.h.io", "b0.h.io"]
    assert hooks.current() is before

    objects.put(configuration("a", webhook("a.h.io")))
    assert [hook.name for hook in hooks.current()] == ["a.h.io", "b1.h.io", "b0.h.io"]


def test_invalid_configuration_does_not_affect_other_configurations() -> None:
    objects = FakeObjects(configuration("a", {"name": "a.h.io"}), configuration("b", webhook()))

    assert [hook.name for hook in ConfiguredHooks(objects, CONFIGURATIONS).current()] == ["h.example.com"]
