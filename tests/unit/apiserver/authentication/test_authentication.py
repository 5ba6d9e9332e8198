"""Tests authentication by certificate, token and front proxy."""

import base64
import datetime as dt
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from multidict import CIMultiDict

from cluster.apiserver.authentication.authenticator import Authenticator, FrontProxySettings, load_token_file
from cluster.apiserver.requests import ANONYMOUS, UserInfo
from cluster.pki.authority import Authority, make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.fakes.object_store import FakeObjects

NOW = dt.datetime(2026, 11, 1, 12, tzinfo=dt.UTC)
CLIENTS = make_authority("kubernetes", now=NOW)
PROXIES = make_authority("front-proxy-ca", now=NOW)
ETCD = make_authority("etcd-ca", now=NOW)
ADMIN = UserInfo("admin", ("system:masters",), "1")


def certificate(
    authority: Authority = CLIENTS, name: str = "bob", usages: tuple[Usage, ...] = (Usage.CLIENT,), days: int = 90
) -> bytes:
    content = CertificateContent(name, ("dev",), dns_names=("x",), usages=usages)
    pair = issue_key_pair(authority, content, now=NOW, lifetime=dt.timedelta(days=days))
    der = x509.load_pem_x509_certificate(pair.certificate_pem)
    return der.public_bytes(Encoding.DER)


def authenticator(*objects: dict[str, Any], days: float = 0, **more: Any) -> Authenticator:
    return Authenticator(
        FakeObjects(*objects),
        client_authorities=[CLIENTS.certificate],
        static_tokens={"right": ADMIN},
        audiences=("api",),
        front_proxy=FrontProxySettings((PROXIES.certificate,), allowed_names=("front-proxy-client",)),
        clock=lambda: (NOW + dt.timedelta(days=days)).timestamp(),
        **more,
    )


def headers(*pairs: tuple[str, str]) -> CIMultiDict[str]:
    return CIMultiDict(pairs)


async def test_client_certificate_provides_user_and_groups() -> None:
    user = await authenticator().authenticate(headers(), certificate())

    assert user is not None
    assert (user.name, user.groups) == ("bob", ("dev", "system:authenticated"))
    assert user.extra["authentication.kubernetes.io/credential-id"][0].startswith("X509SHA256=")


@pytest.mark.parametrize(
    ("der", "days"),
    [
        (certificate(ETCD), 0),
        (certificate(make_authority("kubernetes", now=NOW)), 0),
        (certificate(PROXIES), 0),
        (certificate(usages=(Usage.SERVER,)), 0),
        (certificate(), 91),
        (certificate(), -1),
        (certificate(name=""), 0),
        (b"junk", 0),
    ],
    ids=["etcd's CA", "same name, other CA", "proxy's CA", "server usage", "expired", "not yet", "nameless", "junk"],
)
async def test_invalid_certificate_is_not_authenticated(der: bytes, days: int) -> None:
    assert await authenticator(days=days).authenticate(headers(), der) is None


@pytest.mark.parametrize(
    ("value", "name"),
    [
        ("Bearer right", "admin"),
        ("bearer right", "admin"),
        ("Bearer  right", "admin"),
        ("Bearer wrong", None),
        ("Bearer right x", None),
        ("Basic right", None),
        ("right", None),
        ("", None),
    ],
)
async def test_static_token(value: str, name: str | None) -> None:
    user = await authenticator().authenticate(headers(("Authorization", value)))

    assert (user.name if user else None) == name


async def test_two_authorization_headers_are_rejected() -> None:
    both = headers(("Authorization", "Bearer right"), ("Authorization", "Bearer right"))

    assert await authenticator().authenticate(both) is None


async def test_anonymous_is_opt_in_and_does_not_apply_to_invalid_tokens() -> None:
    assert await authenticator().authenticate(headers()) is None
    assert await authenticator(anonymous=True).authenticate(headers()) == ANONYMOUS
    assert await authenticator(anonymous=True).authenticate(headers(("Authorization", "Bearer wrong"))) is None
    some = authenticator(anonymous_paths=("/livez",))
    assert await some.authenticate(headers(), path="/livez") == ANONYMOUS
    assert await some.authenticate(headers(), path="/api") is None


async def test_websocket_carries_a_token_as_its_protocol() -> None:
    encoded = base64.urlsafe_b64encode(b"right").rstrip(b"=").decode()
    request_headers = headers(
        ("Sec-WebSocket-Protocol", f"base64url.bearer.authorization.k8s.io.{encoded}, v5.channel.k8s.io")
    )

    user = await authenticator().authenticate(request_headers)

    assert user is not None
    assert user.name == "admin"


PROXIED = headers(("X-Remote-User", "eve"), ("X-Remote-Group", "a"), ("X-Remote-Extra-Scopes", "s"))


async def test_front_proxy_headers_identify_the_user() -> None:
    user = await authenticator().authenticate(PROXIED, certificate(PROXIES, "front-proxy-client"))

    assert user is not None
    assert (user.name, user.groups) == ("eve", ("a", "system:authenticated"))
    assert user.extra == {"scopes": ("s",)}


@pytest.mark.parametrize(
    "der",
    [None, certificate(PROXIES, "other"), certificate(PROXIES, "front-proxy-client", (Usage.SERVER,))],
    ids=["no certificate", "a name that is not allowed", "no client usage"],
)
async def test_proxy_headers_without_a_proxy_certificate_are_ignored(der: bytes | None) -> None:
    assert await authenticator().authenticate(PROXIED, der) is None


async def test_proxy_headers_with_a_user_certificate_are_ignored() -> None:
    user = await authenticator().authenticate(PROXIED, certificate(name="front-proxy-client"))

    assert user is not None
    assert user.name == "front-proxy-client"


def bootstrap_secret(**change: str) -> dict[str, Any]:
    data = {
        "token-id": "abcdef",
        "token-secret": "0123456789abcdef",
        "usage-bootstrap-authentication": "true",
        "auth-extra-groups": "system:bootstrappers:x",
        "expiration": "2026-11-02T00:00:00Z",
    } | change
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "bootstrap.kubernetes.io/token",
        "metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"},
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in data.items()},
    }


@pytest.mark.parametrize(
    ("change", "good"),
    [
        ({}, True),
        ({"expiration": ""}, True),
        ({"expiration": "2026-11-01T11:59:59Z"}, False),
        ({"expiration": "soon"}, False),
        ({"token-secret": "0123456789abcdeX"}, False),
        ({"token-id": "other1"}, False),
        ({"usage-bootstrap-authentication": "false"}, False),
        ({"auth-extra-groups": "system:masters"}, False),
    ],
)
async def test_bootstrap_token(change: dict[str, str], good: bool) -> None:
    request_headers = headers(("Authorization", "Bearer abcdef.0123456789abcdef"))

    user = await authenticator(bootstrap_secret(**change), bootstrap_tokens=True).authenticate(request_headers)

    assert (user is not None) is good
    if user is not None:
        assert user.name == "system:bootstrap:abcdef"
        assert user.groups[0] == "system:bootstrappers"
    assert await authenticator(bootstrap_secret(**change)).authenticate(request_headers) is None, "disabled by default"


def test_token_file(tmp_path: Any) -> None:
    file = tmp_path / "tokens.csv"
    file.write_text('t1,bob,1,"dev,ops"\nt2,eve,2\n')

    assert load_token_file(file) == {"t1": UserInfo("bob", ("dev", "ops"), "1"), "t2": UserInfo("eve", (), "2")}
    file.write_text("sesame,bob\n")
    with pytest.raises(ValueError, match="line 1: 2 columns") as caught:
        load_token_file(file)
    assert "sesame" not in str(caught.value)
