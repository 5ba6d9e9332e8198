"""A token that only refers to its groups, as Entra ID's do for users with many groups, is logged."""

import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.apiserver.authentication.oidc.authenticator import JwtAuthenticator
from cluster.apiserver.authentication.oidc.configuration import ClaimMapping, IssuerSettings
from cluster.apiserver.authentication.oidc.key_set import IssuerKey, KeySet

ISSUER = "https://127.0.0.1:1"


@pytest.mark.parametrize(
    ("more", "groups", "warnings"),
    [
        ({"_claim_names": {"groups": "src1"}}, (), 1),
        ({"_claim_names": {"groups": "src1"}, "groups": ["a"]}, ("a",), 0),
        ({"_claim_names": {"address": "src1"}}, (), 0),
        ({"_claim_names": 7}, (), 0),
    ],
)
async def test_missing_groups_are_logged_once_for_each_token(monkeypatch, caplog, more, groups, warnings):
    key = ec.generate_private_key(ec.SECP256R1())

    async def published_keys(_):
        return {"1": IssuerKey(key.public_key(), ("ES256",))}

    monkeypatch.setattr(KeySet, "_download", published_keys)
    settings = IssuerSettings(ISSUER, ("api",), ClaimMapping(claim="sub"), ClaimMapping(claim="groups"))
    authenticator = JwtAuthenticator([settings])
    token = jwt.encode(
        {"iss": ISSUER, "aud": "api", "sub": "ada", "exp": time.time() + 3600, **more}, jwt.Key.load(key, "ES256")
    )

    assert [(await authenticator.authenticate(token)).groups for _ in range(2)] == [groups, groups]
    assert caplog.text.count("user 'ada' gets no groups") == warnings
