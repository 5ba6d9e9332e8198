"""A node's certificates renew without failed requests, and cannot be used to obtain other certificates."""

import asyncio
import contextlib
import dataclasses
import datetime as dt
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.client.certificate_requests import DeniedError, ask_for_certificate
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node import certificates
from cluster.kubelet.node.certificates import CertificateManager, managed_certificates
from cluster.kubelet.pods.worker_context import NoRecorder
from cluster.machinery.kubeconfig import credential_files
from cluster.machinery.status_errors import Forbidden, Unauthorized
from cluster.pki import clock_check
from cluster.pki.authority import load_authority, make_authority
from cluster.pki.catalogue import ClusterFacts, HostFacts, certificates_for
from cluster.pki.inspect import inspect_certificate
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.pki.return_proof import NODE_PROOF, make_proof
from cluster.pki.signing_request import CLIENT_SIGNER, KUBELET_CLIENT, KUBELET_SERVING
from cluster.pki.vouching import LABEL, address_label
from inventory.sources.nspawn import local_cluster
from provisioner.phases.apply_addons import apply_addons
from tests.integration.conftest import TOKEN, Api, serving
from tests.integration.control_plane_processes import process
from tests.long_runs import LONG
from tests.waiting import until

LIFE, AGE, SEEN = (20, 0, 4) if LONG else (3600, 3420, 2)
"""
The certificate lifetime and the age of the initial certificates, in seconds, and the number of renewals to wait for.

Old certificates are renewed immediately, long before they expire, so the test does not depend on timing.
"""
ADDRESS = "192.0.2.21"
NAMES = ("kubelet-client", "kubelet-server", "kube-proxy", "cluster-dns")
KUBECONFIG = """
apiVersion: v1
kind: Config
current-context: test
contexts: [{{name: test, context: {{cluster: test, user: test}}}}]
clusters: [{{name: test, cluster: {{server: "{url}", certificate-authority: {pki}/ca.crt}}}}]
users: [{{name: test, user: {user}}}]
"""


def write_pair(pki: Path, name: str, content: CertificateContent, seconds: float, age: float = 0) -> None:
    authority = load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())
    begun = dt.datetime.now(dt.UTC) - dt.timedelta(seconds=age)
    pair = issue_key_pair(authority, content, now=begun, lifetime=dt.timedelta(seconds=seconds))
    (pki / f"{name}.crt").write_bytes(pair.certificate_pem)
    (pki / f"{name}.key").write_bytes(pair.key_pem)


def install_node_certificates(pki: Path, seconds: float, age: float = 0) -> None:
    """Write the certificates that the provisioner installs on host n1."""
    host = HostFacts("n1", (ADDRESS,))
    for entry in certificates_for(host):
        write_pair(pki, entry.path, entry.content(host, ClusterFacts()), seconds, age)


def config(api: Api, pki: Path, name: str, user: str) -> str:
    path = pki.parent / f"{name}.conf"
    path.write_text(KUBECONFIG.format(url=api.url, pki=pki, user=user))
    return str(path)


@contextlib.asynccontextmanager
async def cluster(home: Path) -> AsyncIterator[tuple[Api, Path]]:
    """Run an API server and a signing controller manager, with Node n1 and its recorded addresses."""
    pki = home / "pki"
    pki.mkdir()
    # No certificate may predate the CA.
    authority = make_authority("kubernetes", now=dt.datetime.now(dt.UTC) - dt.timedelta(hours=1))
    (pki / "ca.crt").write_bytes(authority.certificate_pem)
    (pki / "ca.key").write_bytes(authority.key_pem)
    write_pair(pki, "apiserver", CertificateContent("kube-apiserver", ip_addresses=("127.0.0.1",)), 3600)
    files = (f"--client-ca-file={pki}/ca.crt", f"--tls-cert-file={pki}/apiserver.crt")
    store = f"embedded://{home}/store.db"
    async with serving(store, home, *files, f"--tls-private-key-file={pki}/apiserver.key") as api:
        admin = config(api, pki, "admin", f"{{token: {TOKEN}}}")
        async with ApiClient(load_kubeconfig(admin)) as client:
            spec = local_cluster("dev", 1, "10.89.0.0/24", "/key")
            await apply_addons(client, dataclasses.replace(spec, certificate_renewal="operator"))
            labels = {LABEL: address_label(ADDRESS)}
            node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "labels": labels}}
            await client.create(resources.NODES, node)
        with process(
            home / "manager.log",
            sys.executable,
            "-m",
            "cluster.controller_manager",
            f"--kubeconfig={admin}",
            "--leader-elect=false",
            "--secure-port=0",
            f"--cluster-signing-cert-file={pki}/ca.crt",
            f"--cluster-signing-key-file={pki}/ca.key",
            f"--cluster-signing-duration={LIFE}s",
            "--controllers=csrsigning",
        ):
            # A request times out, and a certificate may expire, sooner than the process starts on a busy machine.
            await until(lambda: "signing-controller" in (home / "manager.log").read_text(), "the signer to start")
            yield api, pki


async def test_all_certificates_renew_repeatedly_without_failed_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credential_files, "CHECK_INTERVAL", 0.2)
    monkeypatch.setattr(certificates, "FIRST_PAUSE", 0.5)
    async with cluster(tmp_path) as (api, pki):
        install_node_certificates(pki, LIFE, AGE)
        clients = {
            name: ApiClient(
                load_kubeconfig(
                    config(api, pki, name, f"{{client-certificate: {pki}/{name}.crt, client-key: {pki}/{name}.key}}")
                )
            )
            for name in ("kubelet-client", "kube-proxy")
        }
        settings = KubeletSettings(
            node_name="n1",
            rotate_certificates=True,
            rotate_server_certificate=True,
            tls_cert_file=f"{pki}/kubelet-server.crt",
            tls_key_file=f"{pki}/kubelet-server.key",
        )
        seen: dict[str, dict[int, CertificateContent]] = {name: {} for name in NAMES}

        def check() -> None:
            for name in NAMES:
                info = inspect_certificate((pki / f"{name}.crt").read_bytes())
                seen[name][info.serial] = info.content

        check()
        keeper = CertificateManager(settings, clients["kubelet-client"], NoRecorder(), (ADDRESS,))
        keeping = asyncio.create_task(keeper.run())
        requests = 0
        try:
            async with asyncio.timeout(150):
                while min(map(len, seen.values())) < SEEN or requests <= 50:
                    assert not keeping.done(), keeping.exception()
                    for client in clients.values():  # each raises if it is rejected
                        await client.list(resources.SERVICES)
                        requests += 1
                    check()
                    await asyncio.sleep(0.05)
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)
            await asyncio.gather(*(client.close() for client in clients.values()))

    for name, contents in seen.items():
        assert len({(c.common_name, c.organizations, c.dns_names, c.ip_addresses) for c in contents.values()}) == 1, (
            name
        )


async def test_node_certificate_cannot_obtain_other_certificates(tmp_path: Path) -> None:
    name, group = "system:node:n1", ("system:nodes",)
    client_auth, server_auth = ("client auth", "digital signature"), ("server auth", "digital signature")
    rejected = {
        "another node's name": (CertificateContent("system:node:n2", group), KUBELET_CLIENT, client_auth),
        "a group more": (CertificateContent(name, (*group, "system:masters")), KUBELET_CLIENT, client_auth),
        "usages of a server": (CertificateContent(name, group), KUBELET_CLIENT, server_auth),
        "the address of the API": (
            CertificateContent(name, group, ("n1",), (ADDRESS, "192.0.2.100")), KUBELET_SERVING, server_auth
        ),
        "the name of the API": (
            CertificateContent(name, group, ("n1", "kubernetes"), (ADDRESS,)), KUBELET_SERVING, server_auth
        ),
        "the proxy's identity": (
            CertificateContent("system:kube-proxy", ("hanse:host:n1",)), CLIENT_SIGNER, client_auth
        ),
    }  # fmt: skip
    async with cluster(tmp_path) as (api, pki):
        install_node_certificates(pki, 3600)
        user = f"{{client-certificate: {pki}/kubelet-client.crt, client-key: {pki}/kubelet-client.key}}"
        async with ApiClient(load_kubeconfig(config(api, pki, "thief", user))) as thief:
            requested = (
                ask_for_certificate(thief, content, signer=signer, usages=usages, prefix="csr")
                for content, signer, usages in rejected.values()
            )
            responses = await asyncio.gather(*requested, return_exceptions=True)

    for what, response in zip(rejected, responses, strict=True):
        assert isinstance(response, DeniedError), (what, response)
        assert "Host n1 may only renew its own certificates" in str(response)


async def test_expired_certificates_obtain_only_their_successors_and_wrong_clocks_none(tmp_path, monkeypatch) -> None:
    async def request_with_proof(name: str, path: str = "/apis") -> None:
        proof = make_proof(
            NODE_PROOF, (pki / f"{name}.crt").read_bytes(), (pki / f"{name}.key").read_bytes(), utc_now()
        )
        async with ApiClient(load_kubeconfig(config(api, pki, "proof", f"{{token: {proof}}}"))) as holder:
            await holder.request("GET", path)

    async with cluster(tmp_path) as (api, pki):
        install_node_certificates(pki, 60, age=60)
        with pytest.raises(Unauthorized):  # the cluster has `certificate_renewal: operator`
            await request_with_proof("kubelet-client")
        spec = local_cluster("dev", 1, "10.89.0.0/24", "/key")
        async with ApiClient(load_kubeconfig(tmp_path / "admin.conf")) as admin:
            await apply_addons(admin, spec)
        for name in ("kubelet-client", "kube-proxy"):
            with pytest.raises(Forbidden):
                await request_with_proof(name, "/api/v1/services")
        for name, group, age in (
            ("kubernetes-admin", "system:masters", 60),
            ("system:node:removed", "system:nodes", 60),
            ("system:node:n1", "system:nodes", 1800),  # of an earlier host with this name
        ):
            write_pair(pki, "other", CertificateContent(name, (group,), usages=(Usage.CLIENT,)), 60, age)
            with pytest.raises(Unauthorized):
                await request_with_proof("other")

        settings = KubeletSettings(node_name="n1", rotate_certificates=True)
        user = f"{{client-certificate: {pki}/kubelet-client.crt, client-key: {pki}/kubelet-client.key}}"
        async with ApiClient(load_kubeconfig(config(api, pki, "kubelet", user))) as client:
            for managed in managed_certificates(settings, client, (ADDRESS,)):
                await CertificateManager(settings, client, NoRecorder(), (ADDRESS,)).check(managed)
                assert managed.files.validity().not_after > utc_now()

            def ahead() -> dt.datetime:
                return utc_now() + dt.timedelta(seconds=0.8 * LIFE)

            valid = managed.files.validity()
            await CertificateManager(settings, client, NoRecorder(), (ADDRESS,), now=ahead).check(managed)
            assert managed.files.validity() == valid

        monkeypatch.setattr(clock_check, "utc_now", lambda: utc_now() + dt.timedelta(days=70))
        [skew] = await clock_check.read_clock_skews([api.url], pki / "ca.crt")
        assert round(skew / 86400) == -70
