"""
Webhook token authentication: posts a TokenReview for each token and caches the result.

This authenticator runs last.
Source: k8s.io/apiserver, plugin/pkg/authenticator/token/webhook.
"""

import asyncio
import functools
import hashlib
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import orjson

from cluster.apiserver.authentication.authenticator import with_authenticated_group
from cluster.apiserver.authentication.service_account_tokens import TokenRejected
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.webhooks.kubeconfig import KubeconfigWebhook, WebhookError, post_with_backoff
from cluster.clock import monotonic
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

INITIAL_BACKOFF = 0.5
"""Seconds before the first retry."""


@dataclass(frozen=True, slots=True)
class ReviewedToken:
    user: UserInfo
    audiences: tuple[str, ...]


class TokenWebhook:
    def __init__(
        self,
        client: KubeconfigWebhook,
        *,
        version: str,
        ttl: float,
        own_audiences: Sequence[str],
        initial_backoff: float = INITIAL_BACKOFF,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        """
        Create the authenticator.

        Args:
            version: `v1` or `v1beta1`.
            ttl: Seconds to cache a result; 0 disables caching.
            own_audiences: The audiences assumed if the webhook returns none.
        """
        self._client = client
        self._version = f"authentication.k8s.io/{version}"
        self._ttl = ttl
        self._own = tuple(own_audiences)
        self.initial_backoff = initial_backoff
        self._clock = clock
        self._cache: Memo[bytes, tuple[float, ReviewedToken | None]] = Memo(
            "webhook_token_reviews", 8 * MIB, expires=False
        )
        self._users: Memo[bytes, tuple[float, UserInfo]] = Memo("webhook_token_users", 8 * MIB, expires=False)
        """The expiry and user of the tokens that are valid for the server's own audiences, by the token's SHA-256."""
        self._pending: dict[bytes, asyncio.Task[ReviewedToken | None]] = {}

    def cached_user(self, digest: bytes) -> UserInfo | None:
        """Return the user of a request whose token has this SHA-256, while the token's review is cached."""
        known = self._users.get(digest)
        return known[1] if known is not None and self._clock() < known[0] else None

    async def authenticate(self, token: str, audiences: Sequence[str]) -> ReviewedToken | None:
        """Return None if the webhook does not authenticate the token. Raises TokenRejected if the webhook fails."""
        digest = hashlib.sha256(orjson.dumps([token, list(audiences)])).digest()
        known = self._cache.get(digest)
        if known is not None and self._clock() < known[0]:
            return known[1]
        # Concurrent requests with the same token share one review.
        pending = self._pending.get(digest)
        if pending is None:
            pending = self._pending[digest] = asyncio.create_task(self._review(token, audiences), name="token-review")
            pending.add_done_callback(functools.partial(self._on_review_done, digest))
        try:
            response = await asyncio.shield(pending)
        except WebhookError as error:
            log.warning("the token webhook failed: %s", error)
            raise TokenRejected(f"the token webhook failed: {error}") from None
        if self._ttl:
            expires = self._clock() + self._ttl
            self._cache.put(digest, (expires, response))
            if response is not None and tuple(audiences) == self._own:
                key = hashlib.sha256(token.encode()).digest()
                self._users.put(key, (expires, with_authenticated_group(response.user)))
        return response

    async def _review(self, token: str, audiences: Sequence[str]) -> ReviewedToken | None:
        spec: Object = {"token": token}
        if audiences:
            spec["audiences"] = list(audiences)
        review = {"kind": "TokenReview", "apiVersion": self._version, "metadata": {}, "spec": spec}
        response = await post_with_backoff(self._client, orjson.dumps(review), initial=self.initial_backoff)
        status = response.get("status")
        if not isinstance(status, dict) or status.get("authenticated") is not True:
            return None
        user = _user(status.get("user"))
        if user is None:
            return None
        if not audiences:
            return ReviewedToken(user, ())
        reported = status.get("audiences") or self._own
        granted = tuple(audience for audience in audiences if audience in reported)
        return ReviewedToken(user, granted) if granted else None

    def _on_review_done(self, digest: bytes, task: asyncio.Task[ReviewedToken | None]) -> None:
        del self._pending[digest]
        if not task.cancelled():
            task.exception()  # mark the exception as retrieved; the waiters, if any, have received it

    async def close(self) -> None:
        await self._client.close()


def _user(value: object) -> UserInfo | None:
    """Parse the user. Return None if it has no name or contains values that are not strings."""
    if not isinstance(value, dict) or not isinstance(value.get("username"), str) or not value["username"]:
        return None
    groups, extra = value.get("groups") or [], value.get("extra") or {}
    lists = [groups, *(extra.values() if isinstance(extra, dict) else [None])]
    if not all(isinstance(values, list) and all(isinstance(text, str) for text in values) for values in lists):
        return None
    uid = value.get("uid") or ""
    return UserInfo(
        value["username"], tuple(groups), str(uid), {str(key): tuple(values) for key, values in extra.items()}
    )
