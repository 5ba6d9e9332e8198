"""Approval and denial of agents' certificate signing requests."""

import datetime as dt
from typing import Any

import pytest

from cluster.pki.authority import make_private_key
from cluster.pki.issue import CertificateContent
from cluster.pki.signing_request import make_signing_request, read_signing_request
from federation.membership import agents
from federation.membership.agent_requests import Verdict, review_request
from federation.membership.bootstrap_tokens import is_expired, make_token, read_token, token_cluster, token_secret

NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
TOKEN = token_secret(make_token(), "east", "uid-east", NOW)


def cluster(name: str = "east", uid: str = "", **spec: Any) -> dict[str, Any]:
    own = {"syncMode": "Pull", **({"uid": uid} if uid else {}), **spec}
    return {"metadata": {"name": name, "uid": f"uid-{name}"}, "spec": own}


def verdict(
    content: CertificateContent | None = None,
    *,
    user: str = "system:bootstrap:abcdef",
    groups: tuple[str, ...] = (agents.BOOTSTRAPPERS,),
    usages: tuple[str, ...] = ("client auth", "digital signature"),
    identity: str = "kube-1",
    known: dict[str, Any] | None = None,
    token: dict[str, Any] | None = TOKEN,
    others: tuple[dict[str, Any], ...] = (),
) -> Verdict:
    wanted = content or CertificateContent("system:federation:member:east", (agents.GROUP,))
    request = read_signing_request(make_signing_request(wanted, make_private_key()))
    csr = {
        "metadata": {"name": "r", "annotations": {agents.IDENTITY: identity} if identity else {}},
        "spec": {"username": user, "groups": list(groups), "usages": list(usages), "signerName": agents.SIGNER},
    }
    return review_request(csr, request, known if known is not None else cluster(), token, others)


def test_token_gets_its_clusters_certificate_and_sets_the_identity_once() -> None:
    assert verdict() == Verdict(True, "the agent of cluster east", "kube-1")
    assert verdict(known=cluster(uid="kube-1")) == Verdict(True, "the agent of cluster east", "")


@pytest.mark.parametrize(
    ("given", "why"),
    [
        ({"content": CertificateContent("system:federation:member:", (agents.GROUP,))}, "does not name a member"),
        ({"content": CertificateContent("admin", (agents.GROUP,))}, "does not name a member"),
        ({"content": CertificateContent(agents.user_of("east"), ("system:masters",))}, "organization is"),
        (
            {"content": CertificateContent(agents.user_of("east"), (agents.GROUP, agents.uid_group("x")))},
            "organization",
        ),
        ({"content": CertificateContent(agents.user_of("east"), (agents.GROUP,), ("a.b",))}, "alternative names"),
        ({"usages": ("server auth", "digital signature")}, "expected client usages"),
        ({"known": cluster(syncMode="Push")}, "push mode"),
        ({"token": token_secret(make_token(), "west", "uid-west", NOW)}, "not for cluster east"),
        ({"token": token_secret(make_token(), "east", "uid-of-an-earlier-east", NOW)}, "not for cluster east"),
        ({"token": None}, "is not authorized for cluster east"),
        ({"identity": ""}, "does not identify its cluster"),
        ({"known": cluster(uid="kube-2")}, "is a different cluster"),
        ({"others": (cluster("west", "kube-1"),)}, "is already a member as west"),
        (
            {"token": None, "user": agents.user_of("west"), "groups": (agents.GROUP,)},
            "is not authorized for cluster east",
        ),
    ],
)
def test_invalid_requests_are_denied_with_a_reason(given: dict[str, Any], why: str) -> None:
    found = verdict(**given)
    assert not found.approved
    assert why in found.why


@pytest.mark.parametrize("group", [agents.GROUP, agents.RETURNING])
def test_agent_cannot_renew_for_a_later_cluster_with_the_same_name(group: str) -> None:
    own: dict[str, Any] = {"token": None, "user": agents.user_of("east"), "known": cluster(uid="kube-1")}
    assert verdict(groups=(group, agents.uid_group("uid-east")), **own).approved
    assert "an earlier member named east" in verdict(groups=(group, agents.uid_group("uid-old")), **own).why
    assert "an earlier member" in verdict(groups=(group,), **own).why


def test_token_expires_after_a_day_and_is_never_shown() -> None:
    token = make_token()
    secret = token_secret(token, "east", "uid-east", NOW)
    assert token_cluster(secret) == ("east", "uid-east")
    assert not is_expired(secret, NOW + dt.timedelta(hours=23, minutes=59))
    assert is_expired(secret, NOW + dt.timedelta(hours=24))
    assert is_expired({"data": {"expiration": "bm90IGEgdGltZQ=="}}, NOW)
    assert token.secret not in repr(token)
    assert read_token(f"{token.text}\n") == token
    with pytest.raises(ValueError, match="invalid bootstrap token") as message:
        read_token("hunter2.hunter2")
    assert "hunter2" not in str(message.value)
