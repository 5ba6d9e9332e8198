"""
Decides which stored admission webhooks and APIServices the federation's own API server calls.

They are templates like any other object, and the Pods behind their Services run in the members. The federation calls
only those that it can reach, or that are explicitly meant for it.
"""

from collections.abc import Sequence

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.requests import ObjectReader
from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.objects import Object

CALLED = "federation.hanse.io/call-from-federation"
"""Annotation, "true" or "false", on a webhook configuration or APIService. It overrides the default."""
API_SERVICES = "apiservices.apiregistration.k8s.io"
WEBHOOK_CONFIGURATIONS = frozenset(
    f"{kind}webhookconfigurations.admissionregistration.k8s.io" for kind in ("mutating", "validating")
)


class FederationExtensions:
    """An ObjectReader that omits the webhooks and APIServices that are only for members."""

    def __init__(self, reader: ObjectReader) -> None:
        self._reader = reader

    def get(self, resource: Resource, namespace: str, name: str) -> Object | None:
        return self._reader.get(resource, namespace, name)

    async def get_current(self, resource: Resource, namespace: str, name: str) -> Object | None:
        return await self._reader.get_current(resource, namespace, name)

    def version(self, resource: Resource) -> int:
        depends_on_services = resource.qualified in WEBHOOK_CONFIGURATIONS
        return self._reader.version(resource) + (self._reader.version(resources.SERVICES) if depends_on_services else 0)

    def list(self, resource: Resource, namespace: str = "") -> Sequence[Object]:
        objects = self._reader.list(resource, namespace)
        if resource.qualified == API_SERVICES:
            return [obj for obj in objects if self._is_called(obj, (obj.get("spec") or {}).get("service"))]
        if resource.qualified in WEBHOOK_CONFIGURATIONS:
            return [narrowed for obj in objects if (narrowed := self._with_called_webhooks(obj))["webhooks"]]
        return objects

    def _with_called_webhooks(self, configuration: Object) -> Object:
        called = [
            webhook
            for webhook in configuration.get("webhooks") or ()
            if self._is_called(configuration, (webhook.get("clientConfig") or {}).get("service"))
        ]
        # Compiled webhooks are cached by resourceVersion, and the selection can change without an update.
        metadata = configuration["metadata"]
        version = "/".join([metadata.get("resourceVersion") or "", *(webhook.get("name") or "" for webhook in called)])
        return {**configuration, "metadata": {**metadata, "resourceVersion": version}, "webhooks": called}

    def _is_called(self, obj: Object, service: Object | None) -> bool:
        metadata = obj["metadata"]
        choice = (metadata.get("annotations") or {}).get(CALLED)
        if choice is not None:
            return bool(choice == "true")
        if not service or (metadata.get("labels") or {}).get(LOCAL) == "true":
            return True
        stored_service = self._reader.get(resources.SERVICES, service.get("namespace") or "", service.get("name") or "")
        return bool(((stored_service or {}).get("spec") or {}).get("type") == "ExternalName")
