"""The kubeconfig for a join is located and tested as kubectl does it, and must work from the federation's hosts."""

import json
import socket
from pathlib import Path
from typing import Any

import pytest

from cluster.client.kubeconfig import ClientConfig
from federation.errors import WrongInputError
from federation.host.member_kubeconfig import is_loopback, load_member_config, reachable_from_hosts
from provisioner import kubeconfig

NAMES = {
    "kubernetes.docker.internal": ["127.0.0.1"],
    "api.example": ["192.0.2.1"],
    "both.example": ["::1", "192.0.2.1"],
}


@pytest.fixture(autouse=True)
def _names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Resolve names locally, so that no DNS query leaves the test."""
    original = socket.getaddrinfo

    def look_up(host: str, port: Any, *_: Any, **__: Any) -> Any:
        return [
            found
            for address in NAMES.get(host, [host])
            for found in original(address, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        ]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)


@pytest.mark.parametrize(
    ("url", "loopback"),
    [
        ("https://127.0.0.1:6443", True),
        ("https://127.8.8.8", True),
        ("https://[::1]:6443", True),
        ("https://127.1:6443", True),
        ("https://0.0.0.0:6443", True),
        ("https://kubernetes.docker.internal:6443", True),
        ("https://api.example", False),
        ("https://both.example", False),
        ("https://192.0.2.1:6443", False),
        ("https://unknown.example", False),
    ],
)
async def test_loopback_urls_are_detected(url: str, loopback: bool) -> None:
    assert await is_loopback(url) is loopback


async def test_remote_hosts_are_not_given_loopback_addresses() -> None:
    config = ClientConfig(servers=("https://127.0.0.1:6443", "https://192.0.2.1:6443"))
    assert (await reachable_from_hosts("east", config)).servers == ("https://192.0.2.1:6443",)
    with pytest.raises(WrongInputError, match=r"loopback server https://127\.0\.0\.1:6443.*other hosts") as rejected:
        await reachable_from_hosts("east", ClientConfig(servers=config.servers[:1]))
    assert "tls-server-name" in rejected.value.next_step
    assert "--pull" in rejected.value.next_step


async def test_loopback_proxy_is_not_passed_to_remote_hosts() -> None:
    config = ClientConfig(servers=("https://unknown.example",), proxy_url="socks5://me:hidden@127.0.0.1:1080")
    with pytest.raises(WrongInputError, match="proxy socks5://127") as rejected:
        await reachable_from_hosts("east", config)
    assert "hidden" not in str(rejected.value)
    elsewhere = ClientConfig(servers=("https://127.0.0.1:6443",), proxy_url="http://192.0.2.9:3128")
    assert await reachable_from_hosts("east", elsewhere) is elsewhere


def write(file: Path, server: str, **user: Any) -> None:
    text = {
        "contexts": [{"name": "east", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": server}}],
        "users": [{"name": "u", "user": user}],
    }
    file.write_text(json.dumps(text))


async def test_kubectl_default_files_and_proxy_settings_are_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path / "a", "https://api.example", token="t")
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path / 'absent'}:{tmp_path / 'a'}")
    monkeypatch.setenv("HTTPS_PROXY", "proxy.example:3128")
    monkeypatch.setenv("NO_PROXY", "10.0.0.0/8")
    assert (await load_member_config("east", None, "east")).proxy_url == "http://proxy.example:3128"
    monkeypatch.setenv("NO_PROXY", ".example")
    assert (await load_member_config("east", None, "east")).proxy_url == ""


async def test_cluster_provisioned_by_hanse_is_contacted_without_a_proxy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`provision` also ignores the shell's proxy variables."""
    (tmp_path / "ca.crt").touch()
    for name in ("admin.crt", "admin.key"):
        (tmp_path / name).write_text("PEM")
    made = kubeconfig.render("hanse-dev", "https://10.0.0.1:6443", ["https://10.0.0.1:6443"], tmp_path)
    (tmp_path / "kubeconfig").write_bytes(kubeconfig.to_bytes(made))
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy.example:3128")
    assert (await load_member_config("east", tmp_path / "kubeconfig", None)).proxy_url == ""


async def test_missing_exec_plugin_is_reported_before_any_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    how = {"apiVersion": "client.authentication.k8s.io/v1beta1", "command": "gke-auth", "installHint": "Install it so."}
    write(tmp_path / "a", "https://api.example", exec=how)
    monkeypatch.setenv("PATH", str(tmp_path))  # hide any installed plugin
    with pytest.raises(WrongInputError, match=r"gke-auth was not found\. Install it so\."):
        await load_member_config("east", tmp_path / "a", "east")
