"""
Caches the users of verified ServiceAccount tokens until a bound object changes.

authenticator.py fully verifies any token that is not in the cache.
"""

from collections.abc import Callable
from dataclasses import dataclass

from cluster.apiserver.authentication.service_account_tokens import Dependency, VerifiedToken
from cluster.apiserver.requests import ObjectReader, UserInfo
from cluster.machinery.memo import MIB, Memo, size_of


@dataclass(frozen=True, slots=True)
class _CachedToken:
    user: UserInfo
    expires: float
    depends_on: tuple[Dependency, ...]


class TokenCache:
    def __init__(self, reader: ObjectReader, clock: Callable[[], float]) -> None:
        self._reader = reader
        self._clock = clock
        self._recent: Memo[bytes, _CachedToken] = Memo("service_account_users", 24 * MIB)

    def keep(self, digest: bytes, user: UserInfo, verified: VerifiedToken) -> None:
        if not verified.depends_on:
            return
        size = size_of(digest, user, *((bound.namespace, bound.name, bound.uid) for bound in verified.depends_on))
        self._recent.put(digest, _CachedToken(user, verified.expires, verified.depends_on), 400 + size)

    def find(self, digest: bytes) -> UserInfo | None:
        """Return the cached user, or None if the token is not cached, has expired or a bound object has changed."""
        known = self._recent.get(digest)
        if known is None:
            return None
        if self._clock() < known.expires and all(self._is_same(d) for d in known.depends_on):
            return known.user
        self._recent.pop(digest)
        return None

    def _is_same(self, known: Dependency) -> bool:
        current = self._reader.get(known.resource, known.namespace, known.name)
        if current is None:
            return False
        metadata = current["metadata"]
        return bool(metadata["uid"] == known.uid and metadata["resourceVersion"] == known.version)

    def clear(self) -> None:
        self._recent.clear()
