"""Find the Ingresses that deny all requests, because an annotation may restrict access and cannot be enforced."""

import contextlib

from cluster.api import resources
from cluster.api.ingress_secrets import authentication_secrets
from cluster.client.rest import ApiClient
from cluster.ingress.denials import denied_ingresses
from cluster.ingress.restrictions.review import IGNORE as IGNORE, Denied as Denied
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import NotFound


async def read_denied_ingresses(client: ApiClient) -> list[Denied]:
    """Return the Ingresses and Services to correct. The cluster can run any release. Raises ApiError."""
    ingresses = (await client.list(resources.named("ingresses.networking.k8s.io")))["items"]
    if not ingresses:
        return []
    classes = (await client.list(resources.named("ingressclasses.networking.k8s.io")))["items"]
    services = {key_of(service): service for service in (await client.list(resources.SERVICES))["items"]}
    secrets: dict[Key, Object] = {}
    for key in {Key(key_of(each).namespace, name) for each in ingresses for name in authentication_secrets(each)}:
        with contextlib.suppress(NotFound):  # that is a reason for a denial
            secrets[key] = await client.get(resources.SECRETS, key.name, namespace=key.namespace)
    return denied_ingresses(ingresses, classes, services.get, secrets.get)
