"""An in-memory cluster for Gateway tests. Objects are defaulted and validated by the published CRDs."""

import base64
import datetime
import functools
from collections.abc import Sequence
from typing import Any

import yaml

from cluster.api.custom_resource import CustomResource, established
from cluster.api.gateway_api.kinds import CLASS, CONTROLLER, GROUP
from cluster.apiserver.custom_resources.definitions import served
from cluster.ingress.gateway.references import Grants
from cluster.ingress.gateway.snapshot import ServiceBinding, Snapshot
from cluster.ingress.gateway.statuses import gateway_status, route_status
from cluster.ingress.gateway.translation import Translation, translate
from cluster.ingress.routes import FixedResponse, Redirect, Route, ServicePort
from cluster.machinery.objects import Key, Object, key_of
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.fakes.ingress_requests import Request, find
from tests.gateway_api import definitions

NOW = "2026-08-01T12:00:00Z"
SHOP = "shop"
"""The default namespace for objects."""


@functools.cache
def custom_resources() -> dict[str, CustomResource]:
    """Return the v1 resources, keyed by kind."""
    all_versions = [resource for definition in definitions() for resource in served(established(definition))]
    return {resource.kind: resource for resource in all_versions if resource.version == "v1"}


@functools.cache
def certificate_data(name: str) -> dict[str, str]:
    now = datetime.datetime.now(datetime.UTC)
    pair = issue_key_pair(
        make_authority("test", now=now), CertificateContent(name, dns_names=(name,), usages=(Usage.SERVER,)), now=now
    )
    return {
        "tls.crt": base64.b64encode(pair.certificate_pem).decode(),
        "tls.key": base64.b64encode(pair.key_pem).decode(),
    }


class Cluster:
    """Contains Hanse's GatewayClass, the Services `v1` to `v3` on port 8080, and the applied objects."""

    def __init__(self, text: str = "") -> None:
        self.objects: dict[tuple[str, Key], Object] = {}
        self.labels: dict[str, dict[str, str]] = {}
        self.apply(
            f"{{apiVersion: {GROUP}/v1, kind: GatewayClass, metadata: {{name: {CLASS}}},"
            f" spec: {{controllerName: {CONTROLLER}}}}}"
        )
        for name in ("v1", "v2", "v3"):
            self.service(name)
        self.apply(text)

    def apply(self, text: str) -> None:
        """Apply YAML, rejecting what the apiserver would reject."""
        for obj in filter(None, yaml.safe_load_all(text)):
            obj.setdefault("apiVersion", f"{GROUP}/v1")
            metadata = obj["metadata"]
            metadata.update({"creationTimestamp": NOW, "uid": metadata["name"]})
            if obj["kind"] != "GatewayClass":
                metadata.setdefault("namespace", SHOP)
            old = self.objects.get((obj["kind"], key_of(obj)))
            metadata["generation"] = old["metadata"]["generation"] + 1 if old else 1
            if old and "status" in old:
                obj["status"] = old["status"]
            resource = custom_resources().get(obj["kind"])
            if resource is not None:
                resource.complete(obj)
                assert [str(fault) for fault in resource.validation_errors(obj)] == []
            self.objects[(obj["kind"], key_of(obj))] = obj

    def service(self, name: str, namespace: str = SHOP, **port: Any) -> None:
        ports = [{"name": "http", "port": 8080, **port}]
        self.objects[("Service", Key(namespace, name))] = {"spec": {"ports": ports}}

    def secret(self, name: str, namespace: str = SHOP, data: dict[str, str] | None = None) -> None:
        content = certificate_data("www.example.com") if data is None else data
        self.objects[("Secret", Key(namespace, name))] = {"data": content}

    def _of(self, *kinds: str) -> Sequence[Object]:
        return [obj for (kind, _), obj in self.objects.items() if kind in kinds]

    def translated(self) -> Translation:
        gateways = self._of("Gateway")
        return translate(
            Snapshot(
                classes=self._of("GatewayClass"),
                gateways=gateways,
                routes=self._of("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute"),
                grants=Grants(self._of("ReferenceGrant")),
                tls_policies=self._of("BackendTLSPolicy"),
                service=lambda key: self.objects.get(("Service", key)),
                secret=lambda key: self.objects.get(("Secret", key)),
                labels=lambda namespace: self.labels.get(namespace, {}),
                bindings={
                    key_of(gateway): ServiceBinding(
                        (f"192.0.2.{number}",),
                        {spec["port"]: number * 100_000 + spec["port"] for spec in gateway["spec"]["listeners"]},
                    )
                    for number, gateway in enumerate(gateways, 1)
                },
            )
        )

    # --- as a client sees it ---------------------------------------------------------------------------------

    def route(self, url: str, method: str = "GET", gateway: str = "", **headers: str) -> Route | None:
        """Return the route that a URL matches at a Gateway, by default the first."""
        scheme, _, rest = url.partition("://")
        host, _, path = rest.partition("/")
        path, _, query = path.partition("?")
        names = [obj["metadata"]["name"] for obj in self._of("Gateway")]
        number = names.index(gateway) + 1 if gateway else 1
        name, _, port = host.partition(":")
        request = Request(
            host=name,
            path=f"/{path}",
            port=number * 100_000 + int(port or {"http": 80, "https": 443}[scheme]),
            method=method,
            headers={key.replace("_", "-").lower(): value for key, value in headers.items()},
            query=dict(part.split("=", 1) for part in query.split("&") if part),
        )
        return find(self.translated().traffic, request)

    def get(self, url: str, **more: str) -> str | int:
        """Return the first Service that serves a request, or the status code that HAProxy would return."""
        route = self.route(url, **more)
        if route is None:
            return 404
        for route_filter in route.filters:
            if isinstance(route_filter, Redirect):
                return route_filter.status
        target = route.shares[0].target
        if isinstance(target, FixedResponse):
            return target.status
        assert isinstance(target, ServicePort)
        return target.service if target.namespace == SHOP else f"{target.namespace}/{target.service}"

    # --- as an operator sees it ------------------------------------------------------------------------------

    def gateway(self, name: str = "web") -> Object:
        """Compute, store and return a Gateway's status."""
        translated = next(entry for entry in self.translated().gateways if entry.gateway["metadata"]["name"] == name)
        translated.gateway["status"] = status = gateway_status(translated, NOW)
        return status

    def listener(self, name: str, gateway: str = "web") -> Object:
        status: Object = next(entry for entry in self.gateway(gateway)["listeners"] if entry["name"] == name)
        return status

    def parents(self, name: str) -> list[Object]:
        """Compute and store a route's status, and return its parents."""
        for translated in self.translated().routes:
            if translated.route["metadata"]["name"] == name:
                translated.route["status"] = route_status(translated, NOW)
                return list(translated.route["status"]["parents"])
        return []


def conditions_of(holder: Object) -> dict[str, str]:
    """Return the conditions by type, as strings such as `True Accepted`."""
    return {condition["type"]: f"{condition['status']} {condition['reason']}" for condition in holder["conditions"]}
