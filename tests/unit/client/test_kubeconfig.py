"""Kubeconfig parsing and its errors."""

import pathlib

import pytest

from cluster.client.kubeconfig import (
    ClientConfig,
    KubeconfigError,
    in_cluster_config,
    load_default_kubeconfig,
    load_kubeconfig,
    parse_kubeconfig,
)
from cluster.client.rest import ApiClient

FULL_KUBECONFIG = b"""
apiVersion: v1
kind: Config
current-context: dev
contexts:
- {name: dev, context: {cluster: c, user: u, namespace: team}}
- {name: other, context: {cluster: c, user: token}}
clusters:
- name: c
  cluster:
    server: https://m1:6443/
    certificate-authority: pki/ca.crt
    extensions:
    - {name: hanse.io/servers, extension: {servers: ["https://m1:6443", "https://m2:6443"]}}
users:
- {name: u, user: {client-certificate: pki/u.crt, client-key-data: a2V5}}
- {name: token, user: {token: secret-token}}
"""


def with_user(content: bytes) -> bytes:
    return FULL_KUBECONFIG.replace(b"client-certificate: pki/u.crt, client-key-data: a2V5", content)


def parse(text: bytes, context: str = "") -> ClientConfig:
    return parse_kubeconfig(text, source="test", base=pathlib.Path("/etc/kubernetes"), context=context)


def test_servers_files_and_data_are_read() -> None:
    config = parse(FULL_KUBECONFIG)

    assert config.servers == ("https://m1:6443", "https://m2:6443")
    assert config.ca_file == pathlib.Path("/etc/kubernetes/pki/ca.crt")
    assert config.cert_file == pathlib.Path("/etc/kubernetes/pki/u.crt")
    assert config.key_data == b"key"
    assert config.namespace == "team"


def test_another_context_can_be_chosen_and_secrets_are_not_shown() -> None:
    config = parse(FULL_KUBECONFIG, "other")

    assert config.token == "secret-token"
    assert "secret-token" not in repr(config)


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        (b"[1, 2]", "not a mapping"),
        (b"a: [", "not YAML"),
        (b"a: &x 1\nb: *x", "aliases"),
        (b"[" * 100, "deeper"),
        (b"apiVersion: v1", "current-context"),
        (FULL_KUBECONFIG.replace(b"cluster: c,", b"cluster: gone,"), "no entry 'gone'"),
        (FULL_KUBECONFIG.replace(b"a2V5", b"!!"), "not base64|not YAML"),
        (with_user(b"exec: {command: x, apiVersion: client.authentication.k8s.io/v1beta1}"), "plugin"),
        (with_user(b"auth-provider: {name: gcp}"), "auth-provider gcp"),
        (with_user(b"x: 1").replace(b"clusters:\n", b"clusters: 5\nothers:\n"), "clusters is not a list"),
    ],
)
def test_invalid_kubeconfig_is_reported(text: bytes, fault: str) -> None:
    with pytest.raises(KubeconfigError, match=fault):
        parse(text)


def test_a_pod_finds_its_apiserver_in_the_environment(tmp_path: pathlib.Path) -> None:
    (tmp_path / "namespace").write_text("team\n")

    config = in_cluster_config({"KUBERNETES_SERVICE_HOST": "fd00::1", "KUBERNETES_SERVICE_PORT": "443"}, tmp_path)

    assert config.servers == ("https://[fd00::1]:443",)
    assert config.namespace == "team"
    assert config.token_file == tmp_path / "token"


def test_base64_data_may_contain_line_breaks() -> None:
    wrapped = FULL_KUBECONFIG.replace(b"client-key-data: a2V5", b'client-key-data: "a2\n   V5\n"')
    assert parse(wrapped).key_data == b"key"


def test_server_without_scheme_and_impersonation() -> None:
    acting = with_user(b'token: t, as: jane, as-groups: [dev, ops], as-user-extra: {"a/b": [c]}')
    config = parse(acting.replace(b"https://m1:6443/", b"m1:6443"))
    assert config.servers[0] == "https://m1:6443"
    assert list(ApiClient(config).credentials().items()) == [
        ("Impersonate-User", "jane"), ("Impersonate-Group", "dev"), ("Impersonate-Group", "ops"),
        ("Impersonate-Extra-a%2Fb", "c"), ("Authorization", "Bearer t"),
    ]  # fmt: skip


def test_token_file_takes_precedence_while_readable(tmp_path: pathlib.Path) -> None:
    text = with_user(b"token: kept, tokenFile: token").replace(b"certificate-authority: pki/ca.crt", b"x: y")
    (tmp_path / "config").write_bytes(text)
    config = load_kubeconfig(tmp_path / "config")
    assert ApiClient(config).credentials()["Authorization"] == "Bearer kept"
    (tmp_path / "token").write_text("newer\n")
    assert ApiClient(config).credentials()["Authorization"] == "Bearer newer"


def test_multiple_files_are_merged_like_kubectl(tmp_path: pathlib.Path) -> None:
    """The first entry of each name wins entirely. Relative paths are resolved against their own file."""
    for folder, text in {
        "first": b"""
contexts: [{name: both, context: {cluster: c, user: u}}]
users: [{name: u, user: {tokenFile: token}}]
""",
        "second": b"""
current-context: both
contexts: [{name: both, context: {cluster: other, user: other}}]
clusters: [{name: c, cluster: {server: "https://m:6443", certificate-authority: ca.crt}}]
users: [{name: u, user: {client-certificate: u.crt, client-key: u.key}}]
""",
    }.items():
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "config").write_bytes(text)
    (tmp_path / "link").symlink_to(tmp_path / "second" / "config")
    names = ("first/config", "absent", "link", "first/config", "")
    config = load_default_kubeconfig({"KUBECONFIG": ":".join(str(tmp_path / name) if name else "" for name in names)})

    assert config.servers == ("https://m:6443",)
    assert (config.token_file, config.cert_file) == (tmp_path / "first" / "token", None)
    assert config.ca_file == tmp_path / "ca.crt"


def test_default_kubeconfig_is_in_home_directory(tmp_path: pathlib.Path) -> None:
    with pytest.raises(KubeconfigError, match=r"\.kube/config: no such file"):
        load_default_kubeconfig({"HOME": str(tmp_path)})
    (tmp_path / ".kube").mkdir()
    (tmp_path / ".kube" / "config").write_bytes(FULL_KUBECONFIG)
    assert load_default_kubeconfig({"HOME": str(tmp_path)}, "other").token == "secret-token"
