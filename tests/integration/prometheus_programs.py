"""Run Prometheus behind an API server, and provide promtool."""

import asyncio
import contextlib
import datetime as dt
import fcntl
import os
import pathlib
from collections.abc import AsyncIterator
from urllib.parse import quote

import pytest

import playbooks
from cluster.pki.authority import Authority, make_authority
from cluster.pki.catalogue import CERTIFICATES, ClusterFacts, HostFacts
from cluster.pki.issue import issue_key_pair
from provisioner.bundle.debian.fetch import unpack_packages
from tests.integration.conftest import Api, release_program

TEMPLATES = pathlib.Path(playbooks.__path__[0]) / "roles" / "monitoring" / "templates"
HOST = HostFacts("m1", ("127.0.0.1",), is_control_plane=True, monitors=True)


@pytest.fixture(scope="module")
def promtool(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Unpack Debian's promtool, which releases do not include."""
    home = pathlib.Path(os.environ.get("HANSE_TEST_HOME", "/var/tmp/hanse-test-home"))
    folder = home / "cache" / "promtool"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another worker may be writing the program
        if not (folder / "usr/bin/promtool").exists():
            unpack_packages({"bookworm": ("prometheus",)}, tmp_path_factory.mktemp("apt"), folder)
    return str(folder / "usr/bin/promtool")


def write_pki(pki: pathlib.Path) -> None:
    """Write the certificates of a master with monitoring enabled."""
    now = dt.datetime.now(dt.UTC)
    authorities: dict[str, Authority] = {}
    for name in ("ca", "front-proxy-ca"):
        authorities[name] = authority = make_authority(name, now=now)
        (pki / f"{name}.crt").write_bytes(authority.certificate_pem)
    for entry in CERTIFICATES:
        if entry.name in ("prometheus", "prometheus-server", "front-proxy-client", "apiserver-kubelet-client"):
            pair = issue_key_pair(authorities[entry.authority], entry.content(HOST, ClusterFacts()), now=now)
            (pki / f"{entry.path}.crt").write_bytes(pair.certificate_pem)
            (pki / f"{entry.path}.key").write_bytes(pair.key_pem)


def flags(pki: pathlib.Path, port: int, prometheus_port: int) -> tuple[str, ...]:
    """Return the flags for an API server that proxies Prometheus."""
    return (
        f"--secure-port={port}",
        f"--client-ca-file={pki}/ca.crt",
        f"--kubelet-certificate-authority={pki}/ca.crt",
        f"--proxy-client-cert-file={pki}/front-proxy-client.crt",
        f"--proxy-client-key-file={pki}/front-proxy-client.key",
        f"--prometheus-url=https://127.0.0.1:{prometheus_port}",
    )


@contextlib.asynccontextmanager
async def prometheus(home: pathlib.Path, port: int, config: str) -> AsyncIterator[None]:
    (home / "prometheus.yml").write_text(config)
    (home / "web.yml").write_text((TEMPLATES / "web.yml.j2").read_text().replace("/etc/kubernetes/pki", str(home)))
    with (home / "prometheus.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            release_program("prometheus"),
            f"--config.file={home}/prometheus.yml",
            f"--web.config.file={home}/web.yml",
            f"--web.listen-address=127.0.0.1:{port}",
            f"--web.external-url=https://127.0.0.1:{port}/prometheus",
            f"--storage.tsdb.path={home}/data",
            stdout=log,
            stderr=log,
        )
    try:
        yield
    finally:
        process.terminate()
        await process.wait()


async def value_of(api: Api, query: str) -> str:
    """Return the value of a query's first series, or "" if there is none."""
    status, response = await api.call("GET", f"/prometheus/api/v1/query?query={quote(query)}")
    series = response["data"]["result"] if status == 200 else ()
    return str(series[0]["value"][1]) if series else ""
