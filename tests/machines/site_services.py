"""The services of an operator's site for tests of settings: a CA, a registry, an OIDC provider and an HTTP proxy."""

import contextlib
import datetime as dt
import http.client
import io
import json
import os
import pathlib
import select
import socket
import socketserver
import ssl
import tarfile
import threading
from base64 import b64encode
from collections.abc import Iterator, Mapping
from urllib.parse import parse_qs, urlencode, urlsplit

import bcrypt

from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from provisioner.bundle.images import Image, ImageFile, image_archive
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

TLS_PORT, PLAIN_PORT = 5443, 5080
LOGIN = ("puller", 'pa"ss\\{{ 6 * 7 }}$x')


def write_certificates(folder: pathlib.Path, *addresses: str) -> None:
    """Write site-ca.crt, and server.crt with server.key for these addresses."""
    now = dt.datetime.now(dt.UTC)
    authority = make_authority("site", now=now)
    content = CertificateContent("site server", ip_addresses=addresses, usages=(Usage.SERVER,))
    pair = issue_key_pair(authority, content, now=now)
    (folder / "site-ca.crt").write_bytes(authority.certificate_pem)
    (folder / "server.crt").write_bytes(pair.certificate_pem)
    (folder / "server.key").write_bytes(pair.key_pem)


def sleeper(name: str) -> bytes:
    """Return the archive of an image with busybox that sleeps."""
    files = (
        ImageFile("bin/busybox", pathlib.Path("/bin/busybox").read_bytes(), 0o755),
        ImageFile("name", name.encode()),
    )
    return image_archive((Image(name, files, ("/bin/busybox", "sleep", "3600")),))


def send(hosts: Hosts, number: int, path: str, content: bytes, mode: str = "755") -> None:
    script = f"mkdir -p {os.path.dirname(path)}; base64 -d > {path} <<EOF\n{b64encode(content).decode()}\nEOF\n"
    hosts.sh(number, f"set -e; {script}chmod {mode} {path}")


def _request(url: str, ca: pathlib.Path, method: str, body: bytes, headers: Mapping[str, str]) -> tuple[str, bytes]:
    """Return the Location header and the body of a successful response."""
    parts = urlsplit(url)
    connection = http.client.HTTPSConnection(parts.netloc, context=ssl.create_default_context(cafile=ca), timeout=60)
    with contextlib.closing(connection):
        connection.request(method, f"{parts.path}?{parts.query}", body, dict(headers))
        response = connection.getresponse()
        content = response.read()
    assert response.status < 400, content
    return response.getheader("Location", ""), content


def start_registry(hosts: Hosts, number: int, program: pathlib.Path, folder: pathlib.Path) -> None:
    """Serve the image `app:1` on a host: with TLS and a login on TLS_PORT, and without either on PLAIN_PORT."""
    address = hosts.spec.hosts[number].address
    send(hosts, number, "/srv/registry/serve", program.read_bytes())
    for name in ("server.crt", "server.key"):
        send(hosts, number, f"/srv/registry/{name}", (folder / name).read_bytes())
    password = bcrypt.hashpw(LOGIN[1].encode(), bcrypt.gensalt(4))
    send(hosts, number, "/srv/registry/htpasswd", f"{LOGIN[0]}:".encode() + password)
    tls = {"certificate": "/srv/registry/server.crt", "key": "/srv/registry/server.key"}
    login = {"htpasswd": {"realm": "site", "path": "/srv/registry/htpasswd"}}
    variants = {
        TLS_PORT: {"http": {"addr": f":{TLS_PORT}", "tls": tls}, "auth": login},
        PLAIN_PORT: {"http": {"addr": f":{PLAIN_PORT}"}},
    }
    for port, variant in variants.items():
        configuration = {
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": "/srv/registry/data"}},
            **variant,
        }
        send(hosts, number, f"/srv/registry/{port}.yaml", json.dumps(configuration).encode())
        hosts.sh(number, f"systemd-run --unit=registry-{port} /srv/registry/serve serve /srv/registry/{port}.yaml")
        eventually(lambda port=port: _listens(address, port), "the registry listens")  # type: ignore[misc]
    _push(f"https://{address}:{TLS_PORT}/v2/app", folder / "site-ca.crt", sleeper("site.test/app:1"))


def _listens(address: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0


def _push(repository: str, ca: pathlib.Path, archive: bytes) -> None:
    login = {"Authorization": f"Basic {b64encode(':'.join(LOGIN).encode()).decode()}"}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        files = {member.name: file.read() for member in tar if (file := tar.extractfile(member))}
    [descriptor] = json.loads(files["index.json"])["manifests"]
    manifest = files.pop(f"blobs/{descriptor['digest'].replace(':', '/')}")
    for name in (name for name in files if name.startswith("blobs/")):
        upload, _ = _request(f"{repository}/blobs/uploads/", ca, "POST", b"", login)
        _request(f"{upload}&digest=sha256:{os.path.basename(name)}", ca, "PUT", files[name], login)
    _request(f"{repository}/manifests/1", ca, "PUT", manifest, {**login, "Content-Type": descriptor["mediaType"]})


@contextlib.contextmanager
def _serving(server: socketserver.BaseServer) -> Iterator[None]:
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@contextlib.contextmanager
def oidc_provider(address: str, folder: pathlib.Path) -> Iterator[str]:
    """Run the provider of the package oidc-provider-mock, and yield its issuer URL."""
    # Imported here, so that collecting the tests does not load Flask and Authlib.
    import oidc_provider_mock
    from werkzeug.serving import make_server

    tls = (str(folder / "server.crt"), str(folder / "server.key"))
    server = make_server(address, 0, oidc_provider_mock.app(), threaded=True, ssl_context=tls)
    with _serving(server):
        yield f"https://{address}:{server.server_port}"


def id_token(issuer: str, ca: pathlib.Path, client: str, subject: str, claims: Mapping[str, object]) -> str:
    """Sign in with the authorization code flow."""
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    _request(f"{issuer}/users/{subject}", ca, "PUT", json.dumps(claims).encode(), {"Content-Type": "application/json"})
    common = {"client_id": client, "redirect_uri": "http://127.0.0.1/callback"}
    query = urlencode({**common, "response_type": "code", "scope": "openid"})
    redirect, _ = _request(f"{issuer}/oauth2/authorize?{query}", ca, "POST", f"sub={subject}".encode(), form)
    [code] = parse_qs(urlsplit(redirect).query)["code"]
    grant = urlencode({**common, "client_secret": "any", "grant_type": "authorization_code", "code": code})
    return str(json.loads(_request(f"{issuer}/oauth2/token", ca, "POST", grant.encode(), form)[1])["id_token"])


@contextlib.contextmanager
def http_proxy(address: str, registry: str) -> Iterator[tuple[str, list[str]]]:
    """Run a proxy that tunnels only to the registry's TLS port. Yields its URL and its requests."""
    requests: list[str] = []

    class Tunnel(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            requests.append(request := " ".join(self.rfile.readline().decode().split()[:2]))
            while self.rfile.readline().strip():
                pass
            if request != f"CONNECT {registry}:{TLS_PORT}":
                self.wfile.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
                return
            with socket.create_connection((registry, TLS_PORT)) as upstream, contextlib.suppress(ConnectionError):
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                peers = {self.connection: upstream, upstream: self.connection}
                while data := (source := select.select(list(peers), [], [])[0][0]).recv(65536):
                    peers[source].sendall(data)

    server = socketserver.ThreadingTCPServer((address, 0), Tunnel)
    server.daemon_threads = True
    with _serving(server):
        yield f"http://{address}:{server.server_address[1]}", requests
