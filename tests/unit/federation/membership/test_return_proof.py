"""An agent with an expired certificate can rejoin only if it proves that it holds the private key."""

import datetime as dt

import jwt
import pytest
from cryptography.hazmat.primitives import serialization

from cluster.pki.authority import Authority, make_authority, make_private_key
from cluster.pki.issue import CertificateContent, KeyPair, Usage, issue_key_pair
from cluster.pki.return_proof import MAX_EXPIRED_AGE, ProofError, is_proof, make_proof, read_proof
from federation.membership import agents
from federation.membership.return_proof import AGENT_PROOF, returning_agent

ISSUED = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
LIFE = dt.timedelta(days=90)
NOW = ISSUED + LIFE + dt.timedelta(days=10)
FEDERATION_CA, OTHER_CA = (make_authority("kubernetes", now=ISSUED) for _ in range(2))
EAST = CertificateContent(agents.user_of("east"), (agents.GROUP, agents.uid_group("uid-1")), usages=(Usage.CLIENT,))


def pair(content: CertificateContent = EAST, authority: Authority = FEDERATION_CA) -> KeyPair:
    return issue_key_pair(authority, content, now=ISSUED, lifetime=LIFE)


def read(held: KeyPair, now: dt.datetime = NOW, made: dt.datetime | None = None) -> tuple[str, tuple[str, ...]]:
    proof = make_proof(AGENT_PROOF, held.certificate_pem, held.key_pem, made or now)
    return returning_agent(read_proof(AGENT_PROOF, proof, [FEDERATION_CA.certificate], now))


def test_key_holder_authenticates_only_as_the_same_returning_member() -> None:
    assert read(pair()) == ("system:federation:member:east", (agents.RETURNING, agents.uid_group("uid-1")))


def test_insufficient_proofs_are_rejected_with_a_reason() -> None:
    with pytest.raises(ProofError, match="was not issued by a trusted CA"):
        read(pair(authority=OTHER_CA))
    with pytest.raises(ProofError, match="has not expired"):
        read(pair(), ISSUED + dt.timedelta(days=1))
    with pytest.raises(ProofError, match="too long ago"):
        read(pair(), NOW + MAX_EXPIRED_AGE)
    with pytest.raises(ProofError, match="does not belong to a member's agent"):
        read(pair(CertificateContent("admin", ("system:masters",), usages=(Usage.CLIENT,))))
    for made in (NOW - dt.timedelta(minutes=6), NOW + dt.timedelta(minutes=6)):
        with pytest.raises(ProofError, match="not valid at this time"):
            read(pair(), made=made)


def test_proof_signed_with_another_key_is_rejected() -> None:
    held = pair()
    key = make_private_key().private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    with pytest.raises(ProofError, match="not signed by the certificate's key"):
        read(KeyPair(held.certificate_pem, key))


def test_long_lived_or_unsigned_proof_is_rejected() -> None:
    held = pair()
    good = make_proof(AGENT_PROOF, held.certificate_pem, held.key_pem, NOW)
    header = jwt.get_unverified_header(good)
    key = serialization.load_pem_private_key(held.key_pem, None)
    claims = {"aud": "federation.hanse.io/return", "iat": NOW, "exp": NOW + dt.timedelta(days=1)}
    long = jwt.encode(claims, jwt.Key.load(key, "ES256"), headers={"typ": header["typ"], "x5c": header["x5c"]})  # type: ignore[arg-type]
    with pytest.raises(ProofError, match="not valid at this time"):
        read_proof(AGENT_PROOF, long, [FEDERATION_CA.certificate], NOW)
    unsigned = good.rpartition(".")[0] + "."
    with pytest.raises(ProofError, match="not signed"):
        read_proof(AGENT_PROOF, unsigned, [FEDERATION_CA.certificate], NOW)


def test_other_tokens_are_not_treated_as_proofs() -> None:
    held = pair()
    assert is_proof(AGENT_PROOF, make_proof(AGENT_PROOF, held.certificate_pem, held.key_pem, NOW))
    for other in ("", "abcdef.0123456789abcdef", jwt.encode({"aud": "x"}, jwt.Key.load("k" * 32, "HS256"))):
        assert not is_proof(AGENT_PROOF, other)
