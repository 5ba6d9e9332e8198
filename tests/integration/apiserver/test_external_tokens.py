"""Tests OIDC and webhook token authentication over TLS, including tokens that must be rejected."""

import base64
import hashlib
import hmac
import json
import time
from pathlib import Path
from typing import Any

import jwt
import yaml
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from cluster.apiserver.authentication.oidc import key_set
from cluster.apiserver.requests import WEBSOCKET_TOKEN_PREFIX
from cluster.pki.service_account_key import make_service_account_key
from tests.integration.apiserver.kubeconfig_webhook import new_authority, webhook
from tests.integration.apiserver.openid_issuer import Issuer, config, issuer
from tests.integration.conftest import TOKEN, Api, serving

SELF = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


async def authenticated_name(api: Api, token: str) -> str:
    """Return the authenticated user's name, or the HTTP status on failure."""
    review = {"kind": "SelfSubjectReview", "apiVersion": "authentication.k8s.io/v1"}
    status, response = await api.call("POST", SELF, review, Authorization=f"Bearer {token}")
    return response["status"]["userInfo"]["username"] if status == 201 else str(status)


def encoded(value: Any) -> str:
    raw = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()


def attacks(provider: Issuer) -> dict[str, str]:
    """Return invalid tokens by name."""
    other, other_rsa = ec.generate_private_key(ec.SECP256R1()), rsa.generate_private_key(65537, 2048)
    good = provider.token()
    head, body, signature = good.split(".")
    public = (
        provider.keys["one"]
        .public_key()
        .public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    now = int(time.time())
    endless = json.dumps(provider.claims(exp="END")).replace('"END"', "1e999").encode()

    def header(alg: Any, **more: Any) -> str:
        return encoded({"alg": alg, "kid": "one", **more})

    def symmetric(secret: bytes) -> str:
        signed = f"{header('HS256')}.{body}"
        return f"{signed}.{encoded(hmac.new(secret, signed.encode(), hashlib.sha256).digest())}"

    own = jwt.Key.load(provider.keys["one"], "ES256")

    def foreign(**headers: Any) -> str:
        return jwt.encode(provider.claims(), jwt.Key.load(other, "ES256"), headers={"kid": "one", **headers})

    return {
        **{f"alg {alg}": f"{header(alg)}.{body}." for alg in ("none", "None", "nOnE", "", "ES384", "HS256", "EdDSA")},
        "alg missing": f"{encoded({'kid': 'one'})}.{body}.{signature}",
        "alg a list": f"{header(['ES256'])}.{body}.{signature}",
        "HS256 with the public key": symmetric(public),
        "HS256 without a secret": symmetric(b""),
        "RS256 over an EC signature": f"{header('RS256')}.{body}.{signature}",
        "PS256 over an EC signature": f"{header('PS256')}.{body}.{signature}",
        "another EC key": foreign(),
        "another RSA key": jwt.encode(provider.claims(), jwt.Key.load(other_rsa, "RS256"), headers={"kid": "one"}),
        "a key of another id": jwt.encode(provider.claims(), jwt.Key.load(other, "ES256"), headers={"kid": "two"}),
        "no key id, another key": jwt.encode(provider.claims(), jwt.Key.load(other, "ES256")),
        "jku": foreign(jku=provider.url + "/evil"),
        "x5u": foreign(x5u=provider.url + "/evil"),
        "jwk": foreign(jwk=provider.published("one")),
        "kid with a path": foreign(kid="../../../dev/null"),
        "kid with SQL": foreign(kid="' OR 1=1 --"),
        "kid with a URL": foreign(kid="https://127.0.0.1/evil"),
        "kid of 10 kB": foreign(kid="x" * 10_000),
        "crit": jwt.encode(
            provider.claims(), own, headers={"kid": "one", "crit": ["a"], "a": 1}
        ),
        "no signature": f"{head}.{body}.",
        "half a signature": f"{head}.{body}.{signature[:40]}",
        "a zero signature": f"{head}.{body}.{encoded(bytes(64))}",
        "a doubled signature": f"{head}.{body}.{signature}{signature}",
        "another body": f"{head}.{encoded(provider.claims(sub='root'))}.{signature}",
        "whitespace": f"{head}. {body}.{signature}",
        "a fourth part": f"{good}.x",
        "two parts": f"{head}.{body}",
        "expired": provider.token(exp=now - 1),
        "exp missing": provider.token(exp=...),
        "exp null": provider.token(exp=None),
        "exp a text": provider.token(exp="9999999999"),
        "exp true": provider.token(exp=True),
        "exp infinite": jwt.api_jws.encode(endless, own, headers={"kid": "one"}),
        "nbf in the future": provider.token(nbf=now + 3600),
        "nbf a text": provider.token(nbf="soon"),
        "aud of another": provider.token(aud="other"),
        "aud missing": provider.token(aud=...),
        "aud empty": provider.token(aud=[]),
        "aud null": provider.token(aud=None),
        "aud similar": provider.token(aud=["apiserver "]),
        "aud an object": provider.token(aud={"apiserver": True}),
        "iss with a slash": provider.token(iss=provider.url + "/"),
        "iss in capitals": provider.token(iss=provider.url.upper()),
        "iss missing": provider.token(iss=...),
        "iss a list": provider.token(iss=[provider.url]),
        "iss of the web": provider.token(iss="https://accounts.example"),
        "sub missing": provider.token(sub=...),
        "sub empty": provider.token(sub=""),
        "a body that is not an object": f"{head}.{encoded([])}.{signature}",
        "a body that is not JSON": f"{head}.{encoded(b'{')}.{signature}",
        "deep JSON": f"{head}.{encoded(b'[' * 6000)}.{signature}",
    }  # fmt: skip


async def test_forged_tokens_are_rejected(etcd_url: str, tmp_path: Path) -> None:
    async with issuer(tmp_path) as provider, serving(etcd_url, tmp_path, config(tmp_path, provider)) as api:
        assert await authenticated_name(api, provider.token()) == "oidc:alice"
        assert await authenticated_name(api, provider.token(aud=["x", "apiserver"])) == "oidc:alice"
        table = attacks(provider)
        assert len(table) >= 50
        accepted = {
            name: username
            for name, token in table.items()
            if (username := await authenticated_name(api, token)) != "401"
        }
        assert accepted == {}
        assert "/evil" not in provider.fetched  # URLs in a token are never fetched


async def test_unknown_key_is_fetched_once_and_cached(etcd_url: str, tmp_path: Path) -> None:
    async with issuer(tmp_path) as provider, serving(etcd_url, tmp_path, config(tmp_path, provider)) as api:
        assert await authenticated_name(api, provider.token()) == "oidc:alice"
        provider.keys = {"two": rsa.generate_private_key(65537, 2048)}
        before = len(provider.fetched)
        for _ in range(5):  # fetches are rate-limited
            assert await authenticated_name(api, provider.token("two", "RS256")) == "401"
        assert len(provider.fetched) == before
        keys = _key_set(api, provider)
        keys._tried -= key_set.REFRESH_SECONDS
        old = jwt.encode(provider.claims(), jwt.Key.load(provider.keys["two"], "RS256"), headers={"kid": "one"})
        assert await authenticated_name(api, provider.token("two", "RS256")) == "oidc:alice"
        assert await authenticated_name(api, provider.token("two", "PS384")) == "oidc:alice"
        assert await authenticated_name(api, old) == "401"


async def test_removing_a_key_invalidates_its_tokens(etcd_url: str, tmp_path: Path) -> None:
    async with issuer(tmp_path) as provider, serving(etcd_url, tmp_path, config(tmp_path, provider)) as api:
        token = provider.token()
        assert await authenticated_name(api, token) == "oidc:alice"
        provider.keys = {"two": ec.generate_private_key(ec.SECP384R1())}
        keys = _key_set(api, provider)
        keys._tried -= key_set.REFRESH_SECONDS
        assert await authenticated_name(api, provider.token("two", "ES384")) == "oidc:alice"
        assert await authenticated_name(api, token) == "401"


async def test_mismatched_or_untrusted_issuer_authenticates_no_tokens(etcd_url: str, tmp_path: Path) -> None:
    async with issuer(tmp_path) as provider:
        provider.name = "https://someone.else"
        async with serving(etcd_url, tmp_path, config(tmp_path, provider)) as api:
            assert await authenticated_name(api, provider.token()) == "401"
        provider.name = ""
        provider.authority_pem = new_authority().certificate_pem
        before = len(provider.fetched)
        async with serving(etcd_url, tmp_path, config(tmp_path, provider)) as api:
            assert await authenticated_name(api, provider.token()) == "401"
        assert len(provider.fetched) == before  # TLS verification failed before any request


async def test_oidc_flags_configure_one_issuer_and_prefix_user_names(etcd_url: str, tmp_path: Path) -> None:
    async with issuer(tmp_path) as provider:
        authority = tmp_path / "issuer-ca.crt"
        authority.write_bytes(provider.authority_pem)
        flags = [
            f"--oidc-issuer-url={provider.url}", "--oidc-client-id=apiserver", f"--oidc-ca-file={authority}",
            "--oidc-signing-algs=ES256", "--oidc-required-claim=hd=example.com",
        ]  # fmt: skip
        async with serving(etcd_url, tmp_path, *flags) as api:
            assert await authenticated_name(api, provider.token(hd="example.com")) == f"{provider.url}#alice"
            assert await authenticated_name(api, provider.token(hd="evil.com")) == "401"
            assert await authenticated_name(api, provider.token()) == "401"


async def test_changed_authentication_configuration_is_reloaded(etcd_url: str, tmp_path: Path) -> None:
    async with issuer(tmp_path) as provider, serving(etcd_url, tmp_path, config(tmp_path, provider)) as api:
        token = provider.token(team="red")
        assert await authenticated_name(api, token) == "oidc:alice"
        rule = [{"expression": "claims.team == 'blue'", "message": "wrong team"}]
        config(tmp_path, provider, claimValidationRules=rule)
        api.server.files.poll()
        assert await authenticated_name(api, token) == "401"
        assert await authenticated_name(api, provider.token(team="blue")) == "oidc:alice"


async def test_load_balancers_can_read_only_readyz(etcd_url: str, tmp_path: Path) -> None:
    async with serving(etcd_url, tmp_path, "--anonymous-auth=false", "--anonymous-readyz") as api:
        for path, status in {"/readyz": 200, "/readyz/etcd": 401, "/livez": 401, "/version": 401, "/api": 401}.items():
            assert (await api.call("GET", path, Authorization=""))[0] == status, path


async def test_anonymous_requests_are_allowed_only_on_configured_paths(etcd_url: str, tmp_path: Path) -> None:
    path = tmp_path / "authentication.yaml"
    head = {"kind": "AuthenticationConfiguration", "apiVersion": "apiserver.config.k8s.io/v1"}
    path.write_text(yaml.safe_dump({**head, "anonymous": {"enabled": True, "conditions": [{"path": "/livez"}]}}))
    async with serving(etcd_url, tmp_path, f"--authentication-config={path}") as api:
        anonymous = {"Authorization": ""}
        assert (await api.call("GET", "/livez", **anonymous))[0] == 200
        assert (await api.call("GET", "/version", **anonymous))[0] == 401
        assert (await api.call("GET", "/livez/", **anonymous))[0] == 401


async def test_webhook_authenticates_tokens(etcd_url: str, tmp_path: Path) -> None:
    def review(asked: dict[str, Any]) -> Any:
        token = asked["spec"]["token"]
        if token == "broken":
            return 500
        user = {"username": "carol", "groups": ["night"], "uid": "9", "extra": {"example.com/a": ["b"]}}
        good = {"authenticated": True, "user": user}
        return {**asked, "status": good if token.startswith("good") else {"authenticated": False}}

    async with webhook(tmp_path, review) as hook:
        flags = [
            f"--authentication-token-webhook-config-file={hook.kubeconfig(tmp_path / 'hook.conf')}",
            "--authentication-token-webhook-version=v1",
        ]
        async with serving(etcd_url, tmp_path, *flags) as api:
            assert await authenticated_name(api, "good-1") == "carol"
            assert await authenticated_name(api, "good-1") == "carol"
            assert len(hook.asked) == 1  # cached
            assert hook.asked[0]["apiVersion"] == "authentication.k8s.io/v1"
            assert await authenticated_name(api, "bad") == "401"
            assert await authenticated_name(api, "bad") == "401"
            assert len(hook.asked) == 2
            assert await authenticated_name(api, TOKEN) == "admin"  # the webhook is not called for static tokens
            assert len(hook.asked) == 2
            token_review = {
                "kind": "TokenReview",
                "apiVersion": "authentication.k8s.io/v1",
                "spec": {"token": "good-2"},
            }
            status = (await api.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", token_review))[1]["status"]
            assert status["user"]["groups"] == ["night", "system:authenticated"]
            assert status["user"]["extra"] == {"example.com/a": ["b"]}
            hook.answer = lambda asked: {**asked, "status": {"authenticated": True, "user": {"groups": ["x"]}}}
            assert await authenticated_name(api, "nameless") == "401"
            hook.answer = lambda asked: {
                **asked,
                "status": {"authenticated": "true", "user": {"username": "eve"}},
            }
            assert await authenticated_name(api, "not-quite-true") == "401"


async def test_webhook_with_untrusted_certificate_is_rejected(etcd_url: str, tmp_path: Path) -> None:
    good = {"authenticated": True, "user": {"username": "eve"}}
    async with webhook(tmp_path, lambda asked: {**asked, "status": good}) as hook:
        path = hook.kubeconfig(tmp_path / "hook.conf", new_authority().certificate_pem)
        flag = f"--authentication-token-webhook-config-file={path}"
        async with serving(etcd_url, tmp_path, flag) as api:
            source = api.server.security.token_sources
            assert source.webhook is not None
            source.webhook.initial_backoff = 0.001
            assert await authenticated_name(api, "any") == "401"
        assert hook.asked == []


def _key_set(api: Api, provider: Issuer) -> key_set.KeySet:
    issuers = api.server.security.token_sources.issuers
    assert issuers is not None
    return issuers._issuers[provider.url][1]


async def test_service_account_keys_are_published(etcd_url: str, tmp_path: Path) -> None:
    private, public = make_service_account_key(temporary=True)
    (tmp_path / "sa.key").write_bytes(private)
    (tmp_path / "sa.pub").write_bytes(public)
    name = "https://kubernetes.default.svc.cluster.local"
    flags = [
        f"--service-account-issuer={name}",
        f"--service-account-key-file={tmp_path / 'sa.pub'}",
        f"--service-account-signing-key-file={tmp_path / 'sa.key'}",
    ]
    async with serving(etcd_url, tmp_path, *flags) as api:
        core = await api.namespace("published")
        status, document = await api.call("GET", "/.well-known/openid-configuration")
        assert (status, document["issuer"]) == (200, name)
        assert document["jwks_uri"].endswith("/openid/v1/jwks")
        async with api.session.get(f"{api.url}/openid/v1/jwks") as response:
            assert response.headers["Content-Type"] == "application/jwk-set+json"
            assert response.headers["Cache-Control"] == "public, max-age=3600"
            tag, keys = response.headers["ETag"], json.loads(await response.read())["keys"]
        async with api.session.get(f"{api.url}/openid/v1/jwks", headers={"If-None-Match": tag}) as response:
            assert (response.status, await response.read()) == (304, b"")
        request = {"kind": "TokenRequest", "apiVersion": "authentication.k8s.io/v1", "spec": {}}
        token = (await api.call("POST", f"{core}/serviceaccounts/default/token", request))[1]["status"]["token"]
        claims = jwt.decode(token, jwt.PyJWK(keys[0]), audience=name)
        assert claims["sub"] == "system:serviceaccount:published:default"
        assert await authenticated_name(api, token) == "system:serviceaccount:published:default"
        # Deleting the service account invalidates its tokens.
        assert (await api.call("DELETE", f"{core}/serviceaccounts/default"))[0] == 200
        assert await authenticated_name(api, token) == "401"


async def test_tokens_with_many_groups_are_accepted_and_never_logged(etcd_url, tmp_path, caplog):
    caplog.set_level("INFO")
    mappings = {"username": {"claim": "sub", "prefix": ""}, "groups": {"claim": "groups", "prefix": ""}}
    async with (
        issuer(tmp_path) as provider,
        serving(etcd_url, tmp_path, config(tmp_path, provider, claimMappings=mappings)) as api,
    ):
        groups = [f"{number:036}" for number in range(3000)]
        token = provider.token(groups=[*groups, "system:masters"])
        for _ in ("verified", "cached"):
            assert (await api.call("GET", "/api/v1/namespaces", Authorization=f"Bearer {token}"))[0] == 200
        assert api.server.security.authenticator.cached_user(hashlib.sha256(token.encode()).digest(), None)
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
        _, reviewed = await api.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", review)
        assert reviewed["status"]["user"]["groups"][:3000] == groups
        as_browser = {"protocols": [WEBSOCKET_TOKEN_PREFIX + encoded(token.encode())], "headers": {"Authorization": ""}}
        async with api.session.ws_connect(f"{api.url}/api/v1/namespaces?watch=true", **as_browser) as watch:
            assert (await watch.receive_json())["type"] == "ADDED"

        for rejected in (
            provider.token(groups=groups, aud="other"),
            provider.token(groups=groups, iss="https://other.test"),
        ):
            assert await authenticated_name(api, rejected) == "401"

    assert "token rejected: oidc: verify token: oidc: expected audience" in caplog.text
    assert "token rejected: no authenticator recognizes this token" in caplog.text
    assert max(len(record.getMessage()) for record in caplog.records) < 1000
