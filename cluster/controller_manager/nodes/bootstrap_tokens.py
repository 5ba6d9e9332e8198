"""
Delete expired bootstrap tokens, and sign the public `cluster-info` ConfigMap with each valid token.

A joining node has only the token, and uses the signature to verify the CA in `cluster-info`.
Source: kube-controller-manager, pkg/controller/bootstrap; k8s.io/cluster-bootstrap.
"""

import base64
import binascii
import datetime
import hmac

import orjson

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import delete_if_present
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, enqueue_all
from cluster.machinery.objects import Key, Object, copy_object
from cluster.machinery.timestamps import parse_time

SECRET_TYPE = "bootstrap.kubernetes.io/token"  # noqa: S105 - a type's name
NAME_PREFIX = "bootstrap-token-"
SIGNATURE_PREFIX = "jws-kubeconfig-"
CLUSTER_INFO = Key("kube-public", "cluster-info")


def _secrets(context: Context) -> Informer:
    return context.informers.of(resources.SECRETS, namespace="kube-system", field_selector=f"type={SECRET_TYPE}")


def _field(secret: Object, name: str) -> str:
    try:
        return base64.b64decode((secret.get("data") or {}).get(name) or "", validate=True).decode()
    except (binascii.Error, UnicodeDecodeError):
        return ""


def seconds_to_live(secret: Object, now: datetime.datetime) -> float | None:
    """Return the token's remaining lifetime, or None if unlimited. An invalid expiration counts as expired."""
    expiration = _field(secret, "expiration")
    if not expiration:
        return None
    try:
        return max((parse_time(expiration) - now).total_seconds(), 0.0)
    except ValueError:
        return 0.0


def signing_token(secret: Object, now: datetime.datetime) -> tuple[str, str] | None:
    """Return the ID and secret of a token that is valid for signing."""
    token_id, token_secret = _field(secret, "token-id"), _field(secret, "token-secret")
    usable = (
        secret.get("type") == SECRET_TYPE
        and secret["metadata"]["name"] == f"{NAME_PREFIX}{token_id}"
        and token_id
        and token_secret
        and _field(secret, "usage-bootstrap-signing") == "true"
        and seconds_to_live(secret, now) != 0.0
    )
    return (token_id, token_secret) if usable else None


def detached_signature(content: str, token_id: str, token_secret: str) -> str:
    """Return a detached HS256 JWS (RFC 7515, appendix F). kubeadm recomputes and compares it."""
    head = _base64url(orjson.dumps({"alg": "HS256", "kid": token_id}))
    signed = f"{head}.{_base64url(content.encode())}".encode()
    return f"{head}..{_base64url(hmac.digest(token_secret.encode(), signed, 'sha256'))}"


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class BootstrapSigner:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._tokens = _secrets(context)
        self._maps = context.informers.of(resources.CONFIG_MAPS, namespace=CLUSTER_INFO.namespace)
        self.controller = Controller("bootstrap-signer", self.reconcile, workers=1)
        for informer in (self._tokens, self._maps):
            informer.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)

    async def run(self) -> None:
        await self.controller.run()

    def _on_change(self, _: Object) -> None:
        self.controller.queue.add(CLUSTER_INFO)

    async def reconcile(self, key: Key) -> None:
        info = self._maps.get(key)
        content = ((info or {}).get("data") or {}).get("kubeconfig")
        if info is None or content is None:
            return
        now = utc_now()
        signing = (signing_token(secret, now) for secret in self._tokens.list())
        signatures = {
            f"{SIGNATURE_PREFIX}{token[0]}": detached_signature(content, *token)
            for token in signing
            if token is not None
        }
        kept = {name: value for name, value in info["data"].items() if not name.startswith(SIGNATURE_PREFIX)}
        if kept | signatures != info["data"]:
            await self._client.update(resources.CONFIG_MAPS, {**copy_object(info), "data": kept | signatures})


class TokenCleaner:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._tokens = _secrets(context)
        self.controller = Controller("token-cleaner", self.reconcile, workers=1)
        enqueue_all(self.controller, self._tokens)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> Requeue | None:
        secret = self._tokens.get(key)
        if secret is None or secret.get("type") != SECRET_TYPE:
            return None
        left = seconds_to_live(secret, utc_now())
        if left is None:
            return None
        if left:
            return Requeue(left)
        await delete_if_present(self._client, resources.SECRETS, secret)
        return None
