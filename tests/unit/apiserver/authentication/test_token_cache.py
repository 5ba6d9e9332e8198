"""Tests the token cache: a user stays cached only while verification would return the same result."""

import hashlib
from typing import Any

from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authentication.service_account_tokens import TokenIssuer, TokenVerifier
from cluster.apiserver.requests import UserInfo
from cluster.pki.service_account_key import make_service_account_key
from cluster.pki.service_account_keys import load_verification_keys
from tests.fakes.object_store import FakeObjects

ISSUER = "https://kubernetes.default.svc"
PRIVATE, PUBLIC = make_service_account_key(temporary=True)
NOW = 1_800_000_000.0
REQUEST = {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p"}}}


class Server:
    """An authenticator whose objects and clock the test controls."""

    def __init__(self) -> None:
        self.now = NOW
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "sa", "namespace": "ns"}}
        self.pod: dict[str, Any] = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "p", "namespace": "ns"},
            "spec": {"serviceAccountName": "sa"},
        }
        self.objects: Any = FakeObjects(account, self.pod)
        keys = load_verification_keys(PUBLIC)
        self.issuer = TokenIssuer(PRIVATE, ISSUER, (ISSUER,), self.objects, clock=lambda: self.now)
        self.authenticator = Authenticator(
            self.objects,
            static_tokens={"static": UserInfo("jane", ("team",))},
            service_accounts=TokenVerifier(keys, (ISSUER,), self.objects, clock=lambda: self.now),
            audiences=(ISSUER,),
            clock=lambda: self.now,
        )

    async def token(self) -> str:
        response = await self.issuer.create_token(REQUEST, "ns", "sa")
        return str(response["status"]["token"])

    def cached_user(self, token: str) -> UserInfo | None:
        return self.authenticator.cached_user(hashlib.sha256(token.encode()).digest(), None)

    async def verify(self, token: str) -> UserInfo | None:
        result = await self.authenticator.authenticate_token(token, (ISSUER,))
        return result.user if result else None


async def test_static_tokens_are_valid_until_the_file_changes() -> None:
    server = Server()
    assert server.cached_user("static") == UserInfo("jane", ("team", "system:authenticated"))
    assert server.cached_user("other") is None
    server.authenticator.use_tokens({})
    assert server.cached_user("static") is None


async def test_verified_service_account_token_is_cached() -> None:
    server = Server()
    token = await server.token()
    assert server.cached_user(token) is None
    user = await server.verify(token)
    assert user is not None
    assert server.cached_user(token) is user


async def test_change_to_a_bound_object_invalidates_the_cache() -> None:
    server = Server()
    token = await server.token()
    await server.verify(token)
    server.objects.put(server.pod)
    assert server.cached_user(token) is None
    assert await server.verify(token) is not None
    assert server.cached_user(token) is not None


async def test_expiry_and_key_rotation_invalidate_the_cache() -> None:
    server = Server()
    token = await server.token()
    await server.verify(token)
    server.authenticator.clear_token_cache()
    assert server.cached_user(token) is None
    await server.verify(token)
    server.now += 3601
    assert server.cached_user(token) is None


async def test_token_bound_to_a_terminating_object_is_not_cached() -> None:
    server = Server()
    token = await server.token()
    server.pod["metadata"]["deletionTimestamp"] = "2027-01-15T08:00:00Z"
    server.objects.put(server.pod)
    assert await server.verify(token) is not None
    assert server.cached_user(token) is None


async def test_token_for_another_audience_is_not_cached() -> None:
    server = Server()
    response = await server.issuer.create_token({"spec": {"audiences": ["vault"]}}, "ns", "sa")
    token = str(response["status"]["token"])
    assert await server.authenticator.authenticate_token(token, ("vault",)) is not None
    assert server.cached_user(token) is None
