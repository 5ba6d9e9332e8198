"""Invalid port and address flags are rejected with the flag's name."""

import pathlib
import shlex

import pytest

from cluster import __main__ as single_process
from cluster.apiserver.flags import options
from cluster.client.component import add_component_flags
from cluster.dns.__main__ import parse_flags as dns_flags
from cluster.kube_proxy.__main__ import parse_flags as proxy_flags
from cluster.kubelet.configuration import SettingsError, from_configuration
from cluster.shell_quoting import export_command, shell_command
from federation.dns_server.__main__ import parse_flags as federation_dns_flags

STORE = "--etcd-servers=embedded://:memory:"
PROGRAMS = {
    "python -m cluster": (single_process.parse, "--secure-port={}"),
    "kube-apiserver": (lambda argv: options.parse([STORE, *argv]), "--secure-port={}"),
    "cluster-dns": (lambda argv: dns_flags(["--kubeconfig=f", *argv]), "--port={}"),
    "cluster-dns metrics": (lambda argv: dns_flags(["--kubeconfig=f", *argv]), "--metrics-bind-address=127.0.0.1:{}"),
    "kube-proxy": (proxy_flags, "--healthz-bind-address=127.0.0.1:{}"),
    "federation-dns": (lambda argv: federation_dns_flags(["--kubeconfig=f", "--zone=a.b", *argv]), "--port={}"),
}


@pytest.mark.parametrize("number", ["65536", "99999", "-1", "http", ""])
@pytest.mark.parametrize("program", PROGRAMS)
def test_invalid_port_error_names_flag(program: str, number: str, capsys: pytest.CaptureFixture[str]) -> None:
    parse, flag = PROGRAMS[program]

    with pytest.raises(SystemExit):
        parse([flag.format(number)])

    assert f"argument {flag.partition('=')[0]}: {number!r} is not a valid port" in capsys.readouterr().err


def test_component_flags_and_kubelet_config_validate_ports(capsys: pytest.CaptureFixture[str]) -> None:
    import argparse

    parser = argparse.ArgumentParser()
    add_component_flags(parser, lease="x", port=10259)

    assert parser.parse_args(["--kubeconfig=f", "--secure-port=0"]).secure_port == 0
    with pytest.raises(SystemExit):
        parser.parse_args(["--kubeconfig=f", "--secure-port=70000"])
    with pytest.raises(SettingsError, match="healthz_port: 70000 is not a valid port"):
        from_configuration({"kind": "KubeletConfiguration", "healthzPort": 70000})


def test_host_name_as_bind_address_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        single_process.parse(["--bind-address", "localhost"])

    message = "argument --bind-address: 'localhost' is not a valid IP address; use one such as 127.0.0.1"
    assert message in capsys.readouterr().err


def test_a_key_file_with_a_comma_in_its_name_is_one_file(tmp_path: pathlib.Path) -> None:
    key = tmp_path / "a,b.pem"
    key.touch()

    parsed = options.parse([STORE, f"--service-account-key-file={key}", "--service-account-key-file=c,d"])

    assert parsed.service_account_key_file == (str(key), "c", "d")


@pytest.mark.parametrize("path", ["/srv/my data/it's 100% ${HOME}", "/srv/plain", "/srv/a\nb", "/srv/Grüße"])
def test_printed_commands_are_shell_quoted(path: str) -> None:
    assert shlex.split(export_command("KUBECONFIG", path)) == ["export", f"KUBECONFIG={path}"]
    assert shlex.split(shell_command("chmod", 600, path)) == ["chmod", "600", path]
