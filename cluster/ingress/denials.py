"""Predict which Ingresses deny their requests, for the API server's warnings and for `provision`. No I/O."""

import base64
from collections.abc import Callable, Iterable
from functools import partial

from cluster.api.ingress_classes import is_managed_ingress
from cluster.ingress.annotations import UnknownSecret
from cluster.ingress.ingress_merge import merge_ingresses
from cluster.ingress.ingresses import read_ingress
from cluster.ingress.restrictions.review import Denied
from cluster.ingress.routes import Certificate
from cluster.machinery.objects import Key, Object, name_of

Lookup = Callable[[Key], Object | None]


def denied_ingresses(
    ingresses: Iterable[Object], classes: Iterable[Object], service: Lookup, secret: Lookup | None = None
) -> list[Denied]:
    """
    Return the Ingresses of Hanse's classes, and their Services, whose annotations make routes deny all requests.

    `secret` is asked for the `authentication_secrets` of the Ingresses. Without it, they are assumed to be valid.
    """

    def content(namespace: str, reference: str) -> dict[str, bytes]:
        if secret is None:
            raise UnknownSecret
        location, _, name = reference.rpartition("/")
        found = secret(Key(namespace, name)) if location in ("", namespace) else None
        return {key: base64.b64decode(value) for key, value in ((found or {}).get("data") or {}).items()}

    by_name = {name_of(ingress_class): ingress_class for ingress_class in classes}
    parsed = (
        read_ingress(ingress, partial(content, ingress["metadata"].get("namespace") or ""), service)
        for ingress in ingresses
        if is_managed_ingress(ingress, by_name)
    )
    _, notes = merge_ingresses(parsed, lambda _: "", Certificate("", ""), (80, 443))
    return list(dict.fromkeys(note.denied for note in notes if note.denied))
