"""Inventory files: the cluster name, relative key paths, and offline validation."""

import json
import pathlib
import socket

import pytest
from click.testing import CliRunner, Result

from inventory.errors import InvalidInventoryError
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import choose_name, read_inventory
from provisioner.cli import provision
from provisioner.state import ClusterHome, ClusterRecord

HOSTS = "hosts: [{name: alpha, address: 192.0.2.11}, {name: beta, address: 192.0.2.12}]\n"


@pytest.fixture(autouse=True)
def home(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "home"))
    for name in ("HTTPS_PROXY", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path / "home"


@pytest.fixture
def _no_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise AssertionError("something was dialled")

    monkeypatch.setattr(socket.socket, "connect", refuse)


def written(folder: pathlib.Path, text: str = HOSTS) -> str:
    file = folder / "hosts.yaml"
    file.write_text(text)
    return str(file)


def call(*arguments: str) -> Result:
    return CliRunner().invoke(provision, arguments)


STATIC = ClusterRecord(provider="static", inventory=f"name: shop\n{HOSTS}", inventory_name="hosts.yaml")


@pytest.mark.parametrize(
    ("typed", "in_file", "default", "name", "said"),
    [
        ("", "", None, "dev", ""),
        ("", "shop", None, "shop", ""),
        ("shop", "shop", None, "shop", ""),
        ("east", "", None, "east", ""),
        ("east", "shop", None, "east", "the inventory names the cluster shop; using east from the command line"),
        ("", "shop", STATIC, "dev", "this inventory's cluster already exists as dev, although the file names it shop"),
        ("", "other", STATIC, "other", ""),
        ("", "shop", ClusterRecord(provider="local", nodes=1), "shop", ""),
    ],
)
def test_inventory_name_is_used_unless_one_is_given(
    typed: str, in_file: str, default: ClusterRecord | None, name: str, said: str
) -> None:
    assert choose_name(typed, in_file, default) == (name, said)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_inventory_with_a_byte_order_mark_is_read(encoding: str, tmp_path: pathlib.Path, home: pathlib.Path) -> None:
    file = tmp_path / "hosts.yaml"
    file.write_bytes(HOSTS.replace("\n", "\r\n").encode(encoding))

    spec, record = describe_options(ClusterHome(home, "dev"), ClusterOptions(inventory=read_inventory(file)))

    assert [host.name for host in spec.hosts] == ["alpha", "beta"]
    assert record.inventory == HOSTS


def test_binary_file_is_reported_with_its_line(tmp_path: pathlib.Path) -> None:
    file = tmp_path / "hosts.yaml"
    file.write_bytes(b"hosts:\n  # Gr\xfc\xdfe\n")

    with pytest.raises(InvalidInventoryError, match=f"^{file}:2:1: byte 0xfc is not valid UTF-8"):
        read_inventory(file)
    with pytest.raises(InvalidInventoryError, match="cannot read the file: No such file"):
        read_inventory(tmp_path / "none.yaml")


def test_key_paths_are_relative_to_the_inventory(tmp_path: pathlib.Path, home: pathlib.Path) -> None:
    text = "ssh: {key: keys/id}\nhosts:\n  - {name: a, address: 192.0.2.1}\n"
    text += "  - {name: b, address: 192.0.2.2, ssh: {key: /etc/id}}\n"

    spec, _ = describe_options(
        ClusterHome(home, "dev"), ClusterOptions(inventory=read_inventory(pathlib.Path(written(tmp_path, text))))
    )

    assert [host.ssh.key for host in spec.hosts] == [f"{tmp_path}/keys/id", "/etc/id"]


@pytest.mark.usefixtures("_no_sockets")
def test_offline_preflight_validates_without_connecting(tmp_path: pathlib.Path, home: pathlib.Path) -> None:
    result = call("preflight", "--offline", "--inventory", written(tmp_path, f"name: shop\n{HOSTS}"))

    assert (result.exit_code, result.stderr) == (0, "")
    assert "Cluster shop: alpha (control_plane, etcd, node), beta (node). No host was contacted." in result.stdout
    assert not home.exists()


@pytest.mark.usefixtures("_no_sockets")
@pytest.mark.parametrize(
    "command", [("preflight", "--offline"), ("preflight",), ("cluster", "--dry-run"), ("cluster",)]
)
def test_missing_key_is_an_inventory_error_without_connecting(
    command: tuple[str, ...], tmp_path: pathlib.Path, home: pathlib.Path
) -> None:
    result = call(*command, "--inventory", written(tmp_path, f"ssh: {{key: id}}\n{HOSTS}"))

    assert result.exit_code == 2
    assert f"the SSH key {tmp_path}/id cannot be used: there is no such file" in result.output
    assert not home.exists()


@pytest.mark.usefixtures("_no_sockets")
def test_offline_findings_are_available_as_json(tmp_path: pathlib.Path) -> None:
    result = call("preflight", "--offline", "--json", "--inventory", written(tmp_path, f"ssh: {{key: id}}\n{HOSTS}"))

    finding, checked = map(json.loads, result.stdout.splitlines())
    assert (finding["check"], finding["severity"]) == ("operator.ssh-key", "error")
    assert (checked["event"], checked["errors"]) == ("checked", 1)


@pytest.mark.usefixtures("_no_sockets")
@pytest.mark.parametrize(
    ("spared", "warned"),
    [("localhost", True), ("", True), ("192.0.2.0/24", False), ("*", False), ("192.0.2.11", False)],
)
def test_https_proxy_causes_a_warning_with_the_fix(
    spared: str, warned: bool, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("https_proxy", "http://secret:word@proxy.example:3128")
    monkeypatch.setenv("NO_PROXY", spared)

    result = call("preflight", "--offline", "--inventory", written(tmp_path))

    message = "warning: kubectl will connect to 192.0.2.11 through the proxy proxy.example [operator.proxy]."
    fix = f"If that is not intended, run `export NO_PROXY={f'{spared},' if spared else ''}192.0.2.11`."
    assert (result.exit_code, f"{message} {fix}" in result.stdout) == (0, warned)
    assert "secret" not in result.stdout
