"""A service outside the cluster verifies ServiceAccount tokens with the published discovery document and keys."""

import asyncio
import ssl

import jwt

from cluster.pki.service_account_key import make_service_account_key
from tests.integration.conftest import TOKEN, serving

OLD, NEW = "https://old.test", "https://new.test/cluster"
ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"


async def token_for(api, *audiences):
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"audiences": audiences}}
    status, response = await api.call("POST", f"{ACCOUNTS}/app/token", request)
    assert status == 201, response
    return response["status"]["token"]


async def test_tokens_stay_valid_when_the_key_type_and_the_issuer_change(etcd_url, tmp_path):
    (old_key, old_public), (new_key, new_public) = make_service_account_key(temporary=True), make_service_account_key()
    key, public = tmp_path / "sa.key", tmp_path / "sa.pub"
    flags = f"--service-account-signing-key-file={key}", f"--service-account-key-file={public}"
    key.write_bytes(old_key)
    public.write_bytes(old_public)
    async with serving(etcd_url, tmp_path, *flags, f"--service-account-issuer={OLD}") as api:
        assert (await api.call("POST", ACCOUNTS, {"metadata": {"name": "app"}}))[0] == 201
        old_token = await token_for(api)

    key.write_bytes(new_key)
    public.write_bytes(old_public + new_public)
    issuers = f"--service-account-issuer={NEW}", f"--service-account-issuer={OLD}"
    async with serving(etcd_url, tmp_path, *flags, *issuers, f"--service-account-jwks-uri={NEW}/keys") as api:
        large_token = await token_for(api, NEW, *(f"{number:036}" for number in range(500)))
        for token in (old_token, await token_for(api), large_token):
            assert (await api.call("GET", "/api", Authorization=f"Bearer {token}"))[0] == 200
        _, document = await api.call("GET", "/.well-known/openid-configuration")
        assert (document["issuer"], document["jwks_uri"]) == (NEW, f"{NEW}/keys")
        algorithms = document["id_token_signing_alg_values_supported"]
        assert algorithms == ["ES256", "RS256"]

        keys = jwt.PyJWKClient(
            f"{api.url}/openid/v1/jwks",
            headers={"Authorization": f"Bearer {TOKEN}"},
            ssl_context=ssl.create_default_context(cafile=api.server.serving[0]),
        )
        for token, algorithm, issuer, audience in (
            (old_token, "ES256", OLD, OLD),
            (await token_for(api, "vault"), "RS256", NEW, "vault"),
        ):
            signing_key = await asyncio.to_thread(keys.get_signing_key_from_jwt, token)
            claims = jwt.decode(token, signing_key, algorithms, audience=audience, issuer=issuer)
            assert (signing_key.algorithm_name, claims["sub"]) == (algorithm, "system:serviceaccount:default:app")
