"""
Lets the ingress controller read only the individual Secrets that Ingresses and Gateways of its classes reference.

The controller runs on every node under one user name. As with kubelets, a compromised node must not expose all Secrets.
The Node authorizer delegates to this one; cluster.ingress.secrets is the client.
"""

from collections.abc import Iterator

from cluster.api import resources
from cluster.api.gateway_api.kinds import GATEWAY_CLASSES, GATEWAYS, managed_class_names
from cluster.api.ingress_classes import is_managed_ingress
from cluster.api.ingress_names import USER
from cluster.api.ingress_secrets import authentication_secrets
from cluster.api.resources import Resource
from cluster.apiserver.requests import Attributes, Decision, ObjectReader, UserInfo
from cluster.machinery.objects import Key, Object

DEFAULT_CERTIFICATE = Key("kube-system", "ingress-default-certificate")
INGRESSES = resources.named("ingresses.networking.k8s.io")
CLASSES = resources.named("ingressclasses.networking.k8s.io")


class IngressAuthorizer:
    def __init__(self, reader: ObjectReader) -> None:
        self._reader = reader
        self._named: frozenset[Key] = frozenset()
        self._versions: tuple[int, ...] = ()

    def handles(self, user: UserInfo) -> bool:
        return user.name == USER

    def authorize(self, a: Attributes) -> Decision:
        """Authorize access to Secrets. The controller's other permissions come from RBAC."""
        if (a.group, a.resource) != ("", "secrets"):
            return Decision(False)
        if a.verb not in ("get", "watch") or a.subresource or not a.name:
            return Decision(False, "can only get and watch individual resources of this type")
        if Key(a.namespace, a.name) in self._secrets():
            return Decision(True)
        return Decision(False, "no Ingress or Gateway served by the ingress controller references this Secret")

    def _secrets(self) -> frozenset[Key]:
        versions = tuple(map(self._version, (INGRESSES, CLASSES, GATEWAYS, GATEWAY_CLASSES)))
        if versions != self._versions:
            secrets = {DEFAULT_CERTIFICATE}
            classes = {ingress_class["metadata"]["name"]: ingress_class for ingress_class in self._reader.list(CLASSES)}
            for ingress in self._reader.list(INGRESSES):
                if is_managed_ingress(ingress, classes):
                    secrets.update(_ingress_secrets(ingress))
            if min(versions) >= 0:
                managed = managed_class_names(self._reader.list(GATEWAY_CLASSES))
                for gateway in self._reader.list(GATEWAYS):
                    if gateway["spec"]["gatewayClassName"] in managed:
                        secrets.update(_gateway_secrets(gateway))
            self._named, self._versions = frozenset(secrets), versions
        return self._named

    def _version(self, kind: Resource) -> int:
        """Return the cache version of a kind, or -1 if its CRD is not installed."""
        try:
            return self._reader.version(kind)
        except KeyError:
            return -1


def _ingress_secrets(ingress: Object) -> Iterator[Key]:
    metadata = ingress["metadata"]
    for entry in (ingress.get("spec") or {}).get("tls") or ():
        yield Key(metadata["namespace"], entry.get("secretName") or "")
    yield from (Key(metadata["namespace"], name) for name in authentication_secrets(ingress))


def _gateway_secrets(gateway: Object) -> Iterator[Key]:
    """Yield the Secrets that a Gateway references. The ingress controller checks cross-namespace grants."""
    namespace = gateway["metadata"]["namespace"]
    for listener in (gateway.get("spec") or {}).get("listeners") or ():
        for reference in (listener.get("tls") or {}).get("certificateRefs") or ():
            yield Key(reference.get("namespace") or namespace, reference.get("name") or "")
