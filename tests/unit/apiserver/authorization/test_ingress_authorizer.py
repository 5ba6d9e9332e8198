"""Tests that the ingress controller can read only the Secrets that its Ingresses and Gateways reference."""

from typing import Any

import pytest

from cluster.api.gateway_api.kinds import CLASS, CONTROLLER, GATEWAY_CLASSES, GATEWAYS
from cluster.api.ingress_names import USER
from cluster.apiserver.authorization.node import NodeAuthorizer
from cluster.apiserver.requests import Attributes, UserInfo
from cluster.machinery.objects import Object
from tests.fakes.object_store import FakeObjects


def ingress(name: str, secret: str, ingress_class: str = "hanse", **annotations: str) -> Object:
    prefixed = {f"nginx.ingress.kubernetes.io/{key.replace('_', '-')}": value for key, value in annotations.items()}
    metadata = {"name": name, "namespace": "shop", "annotations": prefixed}
    tls = [{"hosts": ["a.example"], "secretName": secret}, {"hosts": ["b.example"]}]
    spec = {"ingressClassName": ingress_class, "tls": tls}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}


class Objects(FakeObjects):
    """Fake objects in which the Gateway API CRDs may or may not be installed."""

    def __init__(self, *objects: Object, gateways: tuple[Object, ...] | None = None) -> None:
        super().__init__(*objects)
        self.gateways = gateways

    def version(self, resource: Any) -> int:
        if resource not in (GATEWAYS, GATEWAY_CLASSES):
            return super().version(resource)
        if self.gateways is None:
            raise KeyError(resource)
        return len(self.gateways)

    def list(self, resource: Any, namespace: str = "") -> Any:
        if resource == GATEWAY_CLASSES:
            named = {CLASS: CONTROLLER, "other": "example.com/gateways"}
            return [{"metadata": {"name": name}, "spec": {"controllerName": whose}} for name, whose in named.items()]
        return self.gateways if resource == GATEWAYS else super().list(resource, namespace)


async def may(authorizer: NodeAuthorizer, verb: str, namespace: str, name: str, user: str = USER) -> bool:
    requested = Attributes(UserInfo(user), verb, "", "v1", "secrets", "", namespace, name)
    return (await authorizer.authorize(requested)).allowed


async def test_secret_is_readable_while_an_ingress_references_it() -> None:
    objects = Objects(ingress("web", "web-tls", auth_secret="users"))
    authorizer = NodeAuthorizer(objects)
    assert await may(authorizer, "get", "shop", "web-tls")
    assert await may(authorizer, "get", "shop", "users")
    assert await may(authorizer, "watch", "shop", "users")
    assert await may(authorizer, "get", "kube-system", "ingress-default-certificate")

    objects.put(ingress("web", "other-tls"))

    assert await may(authorizer, "get", "shop", "other-tls")
    assert not await may(authorizer, "get", "shop", "web-tls")


async def test_gateway_secrets_are_readable_once_the_crds_are_installed() -> None:
    objects = Objects()
    authorizer = NodeAuthorizer(objects)
    assert not await may(authorizer, "get", "shop", "gate-tls")
    references = [{"name": "gate-tls"}, {"name": "common", "namespace": "certificates"}]
    listeners = [{"name": "http"}, {"name": "https", "tls": {"certificateRefs": references}}]
    spec = {"gatewayClassName": "other", "listeners": listeners}
    objects.gateways = ({"metadata": {"name": "gate", "namespace": "shop"}, "spec": spec},)
    assert not await may(authorizer, "get", "shop", "gate-tls")
    managed = {"metadata": {"name": "ours", "namespace": "shop"}, "spec": {**spec, "gatewayClassName": CLASS}}
    objects.gateways = (*objects.gateways, managed)
    assert await may(authorizer, "get", "shop", "gate-tls")
    assert await may(authorizer, "get", "certificates", "common")


@pytest.mark.parametrize(
    ("verb", "namespace", "name"),
    [
        ("get", "shop", "database"),
        ("get", "other", "web-tls"),
        ("list", "shop", ""),
        ("list", "shop", "web-tls"),
        ("watch", "", ""),
        ("update", "shop", "web-tls"),
        ("get", "shop", ""),
    ],
)
async def test_other_secrets_and_verbs_are_not_allowed(verb: str, namespace: str, name: str) -> None:
    assert not await may(NodeAuthorizer(Objects(ingress("web", "web-tls"))), verb, namespace, name)


async def test_secrets_of_other_ingress_classes_are_not_readable() -> None:
    authorizer = NodeAuthorizer(Objects(ingress("web", "web-tls", ingress_class="nginx")))
    assert not await may(authorizer, "get", "shop", "web-tls")


async def test_other_users_get_no_access() -> None:
    authorizer = NodeAuthorizer(Objects(ingress("web", "web-tls")))
    assert not await may(authorizer, "get", "shop", "web-tls", "system:kube-proxy")
