"""
Reads the CAs that a member publishes, and records in the member which of them the federation has learned.

The controller manager does this for push-mode members, and the agent for its own. Decision 0060 has the design.
"""

import base64
import logging
from dataclasses import replace
from typing import NamedTuple

import jwt

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.leases.federation_trust import ANNOTATION, NAMESPACE, Trust, trust_in
from cluster.machinery.base64_text import from_base64
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound
from cluster.pki.authority import PkiError
from cluster.pki.pinning import pins_of
from federation.membership.ownership.mark import federation_id, mark_in

log = logging.getLogger(__name__)

MAX_BUNDLE = 48 << 10
"""Bytes. Its base64 fits into a Cluster's status."""


class Signer(NamedTuple):
    """What a member must still accept for a token to be valid."""

    key: str = ""
    issuer: str = ""


def signer_of(token: str) -> Signer:
    """Return the key ID and the issuer that a token names, or empty ones if it is no JWT."""
    try:
        header, claims = jwt.get_unverified_header(token), jwt.decode(token, options={"verify_signature": False})
    except jwt.InvalidTokenError:
        return Signer()
    return Signer(str(header.get("kid") or ""), str(claims.get("iss") or ""))


def pins_in(bundle: bytes) -> frozenset[str]:
    """Return the pins of a bundle's CAs, or none if it is invalid."""
    try:
        return frozenset(pins_of(bundle))
    except PkiError:
        return frozenset()


def bundle_in(fields: Object) -> bytes:
    """Return the `caBundle` of a Cluster's spec or status, or nothing if it is invalid."""
    try:
        return from_base64(fields.get("caBundle") or "")
    except ValueError:
        return b""


def with_bundle(bundle: bytes) -> Object:
    return {"caBundle": base64.b64encode(bundle).decode()}


def succeeds(published: bytes, known: bytes) -> bool:
    """Return whether a bundle is another stage of the same rotation as the known one: it differs, but shares a CA."""
    new, old = pins_in(published), pins_in(known)
    return new != old and not new.isdisjoint(old)


async def published_bundle(member: ApiClient) -> bytes:
    """
    Return the CAs with which the member's Pods verify its API server, or nothing. Raises ApiError.

    Every namespace has a copy. That of kube-system is the one that no tenant can write.
    """
    try:
        config_map = await member.get(resources.CONFIG_MAPS, "kube-root-ca.crt", namespace="kube-system")
    except (NotFound, Forbidden):
        return b""
    bundle = str((config_map.get("data") or {}).get("ca.crt") or "").encode()
    return bundle if len(bundle) <= MAX_BUNDLE and pins_in(bundle) else b""


async def is_new_bundle(known: ApiClient, published: bytes) -> bool:
    """
    Return whether the published CAs replace those of a client. They must verify the server at the client's address.

    That rules out the CAs of a server behind a proxy or a load balancer with a certificate from another CA.
    """
    config = known.config
    if config.insecure or not (published and config.ca_data) or pins_in(published) == pins_in(config.ca_data):
        return False
    async with new_client(replace(config, ca_data=published), known.server) as client:
        return await responds(client)


def new_client(config: ClientConfig, server: str) -> ApiClient:
    return ApiClient(replace(config, servers=(server,)), user_agent="hanse-federation/trust")


async def responds(client: ApiClient) -> bool:
    try:
        await client.request("GET", "/version", patient=False)
    except ApiError as error:
        log.debug("no new connection to %s: %s", client.server, error)
        return False
    return True


async def record_trust(federation: ApiClient, member: ApiClient, pins: frozenset[str] | None, token: str) -> None:
    """Record the CAs and the token's key in the member, unless it belongs to another federation. Raises ApiError."""
    trust = Trust(None if pins is None else tuple(sorted(pins)), signer_of(token).key)
    namespace = await get_or_none(member, resources.NAMESPACES, NAMESPACE)
    if namespace is None or trust_in(namespace) == trust:
        return
    if mark_in(namespace).federation == await federation_id(federation):
        await member.patch(resources.NAMESPACES, NAMESPACE, {"metadata": {"annotations": {ANNOTATION: trust.text()}}})
