"""Exec credential plugins are run as kubectl runs them, and their credentials are cached until they expire."""

import asyncio
import datetime as dt
import json
import ssl
import stat
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig, KubeconfigError, load_kubeconfig, parse_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.kubeconfig import exec_credentials
from cluster.machinery.status_errors import ServiceUnavailable, Unauthorized
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair

V1, BETA = "client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"
# Exec sections as the cloud providers' CLIs write them.
CLOUDS: dict[str, dict[str, Any]] = {
    "EKS": {
        "apiVersion": BETA, "command": "aws", "args": ["--region", "eu-west-1", "eks", "get-token"],
        "env": [{"name": "AWS_PROFILE", "value": "prod"}],
    },
    "GKE": {
        "apiVersion": BETA, "command": "gke-gcloud-auth-plugin", "installHint": "Install gke-gcloud-auth-plugin",
        "provideClusterInfo": True,
    },
    "AKS": {
        "apiVersion": BETA, "command": "kubelogin", "args": ["get-token", "--login", "devicecode"], "env": None,
        "installHint": "\nkubelogin is not installed which is required", "provideClusterInfo": False,
    },
    "DigitalOcean": {
        "apiVersion": V1, "command": "doctl", "args": ["kubernetes", "cluster", "kubeconfig", "exec-credential"],
        "env": None, "interactiveMode": "IfAvailable",
    },
}  # fmt: skip


class Server:
    """Accepts the tokens in `good` and, over TLS, client certificates."""

    def __init__(self) -> None:
        self.good = {"one"}
        self.asked: list[str] = []

    async def answer(self, request: web.BaseRequest) -> web.Response:
        assert request.transport is not None
        shown = request.transport.get_extra_info("peercert")
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        self.asked.append(shown["subject"][0][0][1] if shown else token)
        if shown or token in self.good:
            return web.json_response({"metadata": {"name": "kube-system"}})
        return web.json_response({"kind": "Status", "reason": "Unauthorized", "code": 401}, status=401)


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
async def url(server: Server) -> AsyncIterator[str]:
    runner = web.ServerRunner(web.Server(server.answer), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


class Plugin:
    """A plugin on PATH that records its input and prints the credential last set with `gives`."""

    def __init__(self, folder: Path, name: str = "plugin") -> None:
        self.folder, self.name = folder, name
        file = folder / name
        file.write_text(
            f'#!/bin/sh\necho "$KUBERNETES_EXEC_INFO" >> {folder}/info\necho "$AWS_PROFILE $*" >> {folder}/arguments\n'
            f"cat {folder}/answer\nexit $(cat {folder}/code)\n"
        )
        file.chmod(file.stat().st_mode | stat.S_IXUSR)
        self.gives()

    def gives(self, code: int = 0, version: str = BETA, **status: Any) -> None:
        response = {"kind": "ExecCredential", "apiVersion": version, "spec": {}, "status": status or {"token": "one"}}
        (self.folder / "answer").write_text(json.dumps(response))
        (self.folder / "code").write_text(str(code))

    @property
    def runs(self) -> list[dict[str, Any]]:
        """The input of each run."""
        file = self.folder / "info"
        return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []


@pytest.fixture
def plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Plugin:
    # Hide any real cloud CLI, which would contact its cloud.
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr(exec_credentials, "_LOGINS", {})
    return Plugin(tmp_path)


def kubeconfig(folder: Path, url: str, how: dict[str, Any], **cluster: Any) -> ClientConfig:
    text = {
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": url, **cluster}}],
        "users": [{"name": "u", "user": {"exec": how}}],
    }
    (folder / "kubeconfig").write_text(json.dumps(text))
    return load_kubeconfig(folder / "kubeconfig")


async def ask(config: ClientConfig) -> None:
    async with ApiClient(config) as client:
        await client.get(resources.NAMESPACES, "kube-system")


@pytest.mark.parametrize("cloud", CLOUDS)
async def test_cloud_provider_kubeconfigs_work(cloud: str, url: str, server: Server, plugin: Plugin) -> None:
    how = CLOUDS[cloud]
    other_plugin = Plugin(plugin.folder, how["command"])
    other_plugin.gives(version=how["apiVersion"], token="one", expirationTimestamp="2999-01-01T00:00:00Z")
    config = kubeconfig(plugin.folder, url, how)
    for _ in range(2):
        await ask(config)  # two clients, one login
    (reported,) = other_plugin.runs
    assert (reported["kind"], reported["apiVersion"]) == ("ExecCredential", how["apiVersion"])
    assert ("cluster" in reported["spec"]) is bool(how.get("provideClusterInfo"))
    profile = "prod" if cloud == "EKS" else ""
    assert (plugin.folder / "arguments").read_text() == f"{profile} {' '.join(how.get('args', ()))}\n"
    assert server.asked == ["one", "one"]


async def test_plugin_receives_cluster_info_on_request(url: str, plugin: Plugin) -> None:
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "06e3"}}
    how = {"apiVersion": BETA, "command": "plugin", "provideClusterInfo": True}
    more = {"certificate-authority-data": "Y2E=", "tls-server-name": "api", "extensions": [extension]}
    await ask(kubeconfig(plugin.folder, url, how, **more))
    assert plugin.runs[0]["spec"]["cluster"] == {
        "server": url, "tls-server-name": "api", "certificate-authority-data": "Y2E=", "config": {"audience": "06e3"},
    }  # fmt: skip


async def test_plugin_runs_again_after_token_expires_or_is_rejected(url: str, server: Server, plugin: Plugin) -> None:
    how = {"apiVersion": BETA, "command": "plugin"}
    plugin.gives(token="one", expirationTimestamp="2020-01-01T00:00:00Z")
    async with ApiClient(kubeconfig(plugin.folder, url, how)) as client:
        await client.get(resources.NAMESPACES, "kube-system")
        plugin.gives(token="one")
        await client.get(resources.NAMESPACES, "kube-system")
        assert len(plugin.runs) == 2
        server.good = {"two"}
        plugin.gives(token="two")
        await asyncio.gather(*(client.get(resources.NAMESPACES, "kube-system") for _ in range(5)))
        assert len(plugin.runs) == 3
        server.good = set()
        with pytest.raises(Unauthorized):
            await client.get(resources.NAMESPACES, "kube-system")
        async with client.stream("GET", "/version") as response:
            assert response.status == 401


async def test_plugin_can_return_and_rotate_client_certificate(server: Server, plugin: Plugin, tmp_path: Path) -> None:
    authority = make_authority("ca", now=dt.datetime.now(dt.UTC))

    def pair(name: str, usage: Usage) -> tuple[str, str]:
        content = CertificateContent(name, ip_addresses=("127.0.0.1",), usages=(usage,))
        issued = issue_key_pair(authority, content, now=dt.datetime.now(dt.UTC))
        return issued.certificate_pem.decode(), issued.key_pem.decode()

    (tmp_path / "server").write_text("".join(pair("api", Usage.SERVER)))
    (tmp_path / "ca").write_bytes(authority.certificate_pem)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tmp_path / "ca")
    tls.load_cert_chain(tmp_path / "server")
    tls.verify_mode = ssl.CERT_OPTIONAL
    runner = web.ServerRunner(web.Server(server.answer), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    url = f"https://127.0.0.1:{runner.addresses[0][1]}"
    how = {"apiVersion": V1, "command": "./plugin", "interactiveMode": "Never"}  # relative to the kubeconfig
    config = kubeconfig(plugin.folder, url, how, **{"certificate-authority": "ca"})
    async with ApiClient(config) as client:
        for name in ("jane", "jane-again"):
            certificate, key = pair(name, Usage.CLIENT)
            plugin.gives(
                version=V1,
                clientCertificateData=certificate,
                clientKeyData=key,
                expirationTimestamp="2020-01-01T00:00:00Z",
            )
            await client.get(resources.NAMESPACES, "kube-system")
    await runner.cleanup()
    assert server.asked == ["jane", "jane-again"]


@pytest.mark.parametrize(
    ("how", "said"),
    [
        (
            {"command": "absent", "installHint": "Run \x1b[1mapt-get"},
            r"absent was not found\. Run U\+001B\[1mapt-get",
        ),
        ({"command": "absent"}, "Install it, or"),
        ({"interactiveMode": "Always"}, "not a terminal"),
    ],
)
async def test_unrunnable_plugin_error_includes_fix(how: dict[str, Any], said: str, url: str, plugin: Plugin) -> None:
    with pytest.raises(ServiceUnavailable, match=said):
        await ask(kubeconfig(plugin.folder, url, {"apiVersion": BETA, "command": "plugin", **how}))


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        ({"code": 3}, "exit code 3"),
        ({"version": V1}, "expected client.authentication.k8s.io/v1beta1"),
        ({"other": "x"}, "neither a token nor a certificate"),
        ({"clientKeyData": "x"}, "without a key"),
        ({"token": "hidden", "expirationTimestamp": "soon"}, "invalid ExecCredential"),
    ],
)
async def test_plugin_failure_is_reported(answer: dict[str, Any], said: str, url: str, plugin: Plugin) -> None:
    plugin.gives(**answer)
    with pytest.raises(ServiceUnavailable, match=said) as fault:
        await ask(kubeconfig(plugin.folder, url, {"apiVersion": BETA, "command": "plugin"}))
    assert "hidden" not in str(fault.value)


@pytest.mark.parametrize(
    ("how", "said"),
    [
        ({"apiVersion": BETA}, "no command"),
        ({"command": "x"}, "apiVersion is missing"),
        ({"command": "x", "apiVersion": "client.authentication.k8s.io/v1alpha1"}, "Update the tool"),
        ({"command": "x", "apiVersion": V1}, "interactiveMode is missing"),
        ({"command": "x", "apiVersion": BETA, "env": [{"value": "y"}]}, "env is not a list"),
    ],
)
def test_invalid_exec_config_is_rejected(how: dict[str, Any], said: str, tmp_path: Path) -> None:
    with pytest.raises(KubeconfigError, match=said):
        kubeconfig(tmp_path, "https://m", how)


def test_untrusted_kubeconfig_cannot_run_plugin(tmp_path: Path) -> None:
    config = {"apiVersion": BETA, "command": "touch", "args": [str(tmp_path / "run")]}
    kubeconfig(tmp_path, "https://m", config)
    with pytest.raises(KubeconfigError, match="exec plugins are not allowed"):
        parse_kubeconfig((tmp_path / "kubeconfig").read_bytes(), source="a Secret", base=tmp_path)
