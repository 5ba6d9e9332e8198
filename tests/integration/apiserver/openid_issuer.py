"""A test OIDC issuer: serves discovery and keys over loopback TLS, and signs arbitrary tokens."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import jwt
import yaml
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

from tests.integration.apiserver.kubeconfig_webhook import new_authority, server_context

SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


class Issuer:
    """`keys` holds the published keys by ID; `fetched` records the requested paths."""

    def __init__(self) -> None:
        self.url = ""
        self.authority_pem = b""
        self.name = ""
        """The issuer to report in discovery, if it differs from the URL."""
        self.keys: dict[str, SigningKey] = {"one": ec.generate_private_key(ec.SECP256R1())}
        self.fetched: list[str] = []

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        self.fetched.append(request.path)
        if request.path == "/.well-known/openid-configuration":
            return web.json_response({"issuer": self.name or self.url, "jwks_uri": f"{self.url}/keys"})
        if request.path == "/keys":
            return web.json_response({"keys": [self.published(key_id) for key_id in self.keys]})
        return web.Response(status=404)

    def published(self, key_id: str) -> dict[str, Any]:
        public = self.keys[key_id].public_key()
        kind = ECAlgorithm if isinstance(public, ec.EllipticCurvePublicKey) else RSAAlgorithm
        jwk: dict[str, Any] = json.loads(kind.to_jwk(public))  # type: ignore[arg-type]
        jwk.pop("key_ops", None)
        return {"kid": key_id, "use": "sig", **jwk}

    def claims(self, **change: Any) -> dict[str, Any]:
        now = int(time.time())
        base = {"iss": self.url, "aud": "apiserver", "sub": "alice", "exp": now + 600, "iat": now, "nbf": now}
        return {key: value for key, value in (base | change).items() if value is not ...}

    def token(self, key_id: str = "one", algorithm: str = "ES256", **change: Any) -> str:
        payload = json.dumps(self.claims(**change)).encode()
        return jwt.api_jws.encode(payload, jwt.Key.load(self.keys[key_id], algorithm), headers={"kid": key_id})


@contextlib.asynccontextmanager
async def issuer(directory: Path) -> AsyncIterator[Issuer]:
    """Run an issuer."""
    provider, authority = Issuer(), new_authority("issuer-ca")
    provider.authority_pem = authority.certificate_pem
    server = web.Server(provider.handle, access_log=None)
    loop = asyncio.get_running_loop()
    listener = await loop.create_server(server, "127.0.0.1", 0, ssl=server_context(directory, authority))
    provider.url = f"https://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    try:
        yield provider
    finally:
        listener.close()
        await server.shutdown(0)


def config(directory: Path, provider: Issuer, **change: Any) -> str:
    authenticator: dict[str, Any] = {
        "issuer": {
            "url": provider.url,
            "audiences": ["apiserver"],
            "certificateAuthority": provider.authority_pem.decode(),
        },
        "claimMappings": {"username": {"claim": "sub", "prefix": "oidc:"}},
    }
    head = {"kind": "AuthenticationConfiguration", "apiVersion": "apiserver.config.k8s.io/v1"}
    path = directory / "authentication.yaml"
    path.write_text(yaml.safe_dump({**head, "jwt": [authenticator | change]}))
    return f"--authentication-config={path}"
