"""Runs Pebble, Let's Encrypt's test server. It validates every challenge, and asks only the given name server."""

import base64
import contextlib
import json
import socket
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.ports import free_ports
from tests.waiting import eventually

LOOPBACK = "127.0.0.1"
_PREDICTABLE = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "100"}
"""Like Let's Encrypt, Pebble then remembers the hosts that an account has validated."""


@dataclass(frozen=True, slots=True)
class Pebble:
    directory: str
    ca_bundle: bytes
    """Verifies Pebble's own API."""
    root: Path
    """Verifies the certificates that it issues."""
    log: Path

    def issuer(self, name: str, group: str = "federation.hanse.io", **spec: object) -> Object:
        bundle = base64.b64encode(self.ca_bundle).decode()
        return {
            "apiVersion": f"{group}/v1beta1",
            "kind": "CertificateIssuer",
            "metadata": {"name": name},
            "spec": {"server": self.directory, "caBundle": bundle, "acceptTermsOfService": True, **spec},
        }

    def orders(self) -> int:
        return self.log.read_text().count("Added order")

    def served_serial(self, address: str, port: int, host: str) -> str:
        """Return the serial number of the certificate that a server has for the host, or "" if it has no valid one."""
        context = ssl.create_default_context(cafile=self.root)
        try:
            with (
                socket.create_connection((address, port), 20) as plain,
                context.wrap_socket(plain, server_hostname=host) as connection,
            ):
                return str(connection.getpeercert()["serialNumber"])
        except OSError:
            return ""


@contextlib.contextmanager
def pebble(
    folder: Path, *, dns_server: str, address: str = LOOPBACK, http_port: int = 80, **settings: object
) -> Iterator[Pebble]:
    """`dns_server` is ADDRESS:PORT. `settings` are added to Pebble's configuration."""
    port, management = free_ports(2)
    folder = folder / f"pebble-{port}"
    folder.mkdir()
    authority = make_authority("Pebble's API", now=utc_now())
    content = CertificateContent(common_name="pebble", ip_addresses=(address,), usages=(Usage.SERVER,))
    pair = issue_key_pair(authority, content, now=utc_now())
    (folder / "api.pem").write_bytes(pair.certificate_pem + pair.key_pem)
    listeners = {"listenAddress": f"{address}:{port}", "managementListenAddress": f"{address}:{management}"}
    config = {**listeners, "certificate": "api.pem", "privateKey": "api.pem", "httpPort": http_port, **settings}
    (folder / "config.json").write_text(json.dumps({"pebble": config}))
    server = Pebble(f"https://{address}:{port}/dir", authority.certificate_pem, folder / "root.pem", folder / "log")
    with _running(server.log, "pebble", "-strict", "-config=config.json", f"-dnsserver={dns_server}"):
        eventually(lambda: _listens(address, port) and _listens(address, management), "Pebble listens")
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cadata=server.ca_bundle.decode()))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        with opener.open(f"https://{address}:{management}/roots/0") as response:
            server.root.write_bytes(response.read())
        yield server


@contextlib.contextmanager
def every_name_at(folder: Path, address: str) -> Iterator[str]:
    """Run a name server that resolves every name to the address, and yield its ADDRESS:PORT."""
    port, management = free_ports(2)
    flags = (f"-dns01={LOOPBACK}:{port}", f"-management={LOOPBACK}:{management}", f"-defaultIPv4={address}")
    disabled = ("-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=")
    with _running(folder / "names.log", "pebble-challtestsrv", *flags, *disabled):
        eventually(lambda: _listens(LOOPBACK, port), "the name server listens")
        yield f"{LOOPBACK}:{port}"


def address_toward(host: str) -> str:
    """Return this machine's address on the network of a local machine. No packet is sent."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((host, 53))
        return str(probe.getsockname()[0])


@contextlib.contextmanager
def _running(log: Path, *argv: str) -> Iterator[None]:
    with (
        log.open("wb") as output,
        subprocess.Popen(argv, cwd=log.parent, env=_PREDICTABLE, stdout=output, stderr=output) as process,
    ):
        try:
            yield
        finally:
            process.kill()


def _listens(address: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0
