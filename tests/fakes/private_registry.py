"""A read-only image registry on loopback. Repositories below `public/` need no login."""

import base64
import contextlib
import io
import json
import tarfile
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from aiohttp import web

from tests.ports import free_ports

USER, PASSWORD = "tenant", "correct-password"


@dataclass
class PrivateRegistry:
    host: str
    requests: int = 0
    _content: dict[str, tuple[bytes, str, str]] = field(default_factory=dict)
    """URL path -> body, media type and digest."""

    def push(self, repository: str, archive: bytes, *tags: str) -> str:
        """Serve the image of an OCI archive, and return its reference by digest."""
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            files = {member.name: file.read() for member in tar if (file := tar.extractfile(member))}
        blobs = {f"sha256:{name.rpartition('/')[2]}": files[name] for name in files if name.startswith("blobs/")}
        for digest, blob in blobs.items():
            self._content[f"/v2/{repository}/blobs/{digest}"] = (blob, "application/octet-stream", digest)
        [manifest] = json.loads(files["index.json"])["manifests"]
        digest = manifest["digest"]
        for version in (*tags, digest):
            self._content[f"/v2/{repository}/manifests/{version}"] = (blobs[digest], manifest["mediaType"], digest)
        return f"{self.host}/{repository}@{digest}"

    def secret(self, namespace="ns", name="login", password=PASSWORD):
        """Return an image pull Secret for this registry."""
        configuration = json.dumps({"auths": {self.host: {"username": USER, "password": password}}})
        return {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"namespace": namespace, "name": name},
            "type": "kubernetes.io/dockerconfigjson",
            "data": {".dockerconfigjson": base64.b64encode(configuration.encode()).decode()},
        }

    async def serve(self, request: web.BaseRequest) -> web.Response:
        self.requests += 1
        login = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        if not request.path.startswith("/v2/public/") and request.headers.get("Authorization") != login:
            return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="test"'})
        if request.path not in self._content:
            return web.Response(status=404)
        body, media_type, digest = self._content[request.path]
        return web.Response(body=body, content_type=media_type, headers={"Docker-Content-Digest": digest})


@contextlib.asynccontextmanager
async def private_registry() -> AsyncIterator[PrivateRegistry]:
    [port] = free_ports(1)
    registry = PrivateRegistry(f"127.0.0.1:{port}")
    runner = web.ServerRunner(web.Server(registry.serve, access_log=None), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        yield registry
    finally:
        await runner.cleanup()
