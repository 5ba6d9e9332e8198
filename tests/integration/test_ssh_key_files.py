"""An unusable SSH key file is reported with a fix before any host is contacted."""

import base64
import pathlib
import subprocess

import pytest

from inventory.model import HostSpec, SshSettings
from provisioner.transports.key_file import KeyFileError, is_encrypted, public_key, require_usable
from provisioner.transports.login import SshAccess, log_in


@pytest.fixture
def key(tmp_path: pathlib.Path) -> pathlib.Path:
    return made(tmp_path / "my key")


def made(path: pathlib.Path, passphrase: str = "", *more: str) -> pathlib.Path:
    argv = ["ssh-keygen", "-q", "-t", "ecdsa", "-N", passphrase, "-f", str(path), *more]
    subprocess.run(argv, check=True)
    return path


@pytest.mark.parametrize("form", [(), ("-m", "PEM"), ("-m", "PKCS8")], ids=["OpenSSH", "PEM", "PKCS8"])
def test_valid_key_is_accepted_and_its_passphrase_is_detected(form: tuple[str, ...], tmp_path: pathlib.Path) -> None:
    plain, closed = made(tmp_path / "plain", "", *form), made(tmp_path / "closed", "open sesame", *form)

    require_usable(str(plain))
    require_usable(str(closed))

    assert (is_encrypted(str(plain)), is_encrypted(str(closed))) == (False, True)


def test_public_key_error_suggests_the_private_key(key: pathlib.Path) -> None:
    with pytest.raises(KeyFileError, match=rf"a public key. Specify the private key: `ssh.key: {key}`"):
        require_usable(f"{key}.pub")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (None, "no such file"),
        (b"PuTTY-User-Key-File-3: ssh-rsa\n", "Run `puttygen .*/id'? -O"),
        (b"", "not a private key"),
    ],
    ids=["missing", "PuTTY", "empty"],
)
def test_invalid_key_is_an_inventory_error_without_connecting(
    content: bytes | None, said: str, tmp_path: pathlib.Path
) -> None:
    if content is not None:
        (tmp_path / "id").write_bytes(content)
    host = HostSpec(name="a", address="192.0.2.1", ssh=SshSettings(key=str(tmp_path / "id")))

    with pytest.raises(KeyFileError, match=said) as raised:
        log_in(host, SshAccess(known_hosts=tmp_path / "known_hosts"))

    assert (raised.value.exit_code, raised.value.host) == (2, "a")


@pytest.mark.parametrize("form", [(), ("-m", "PEM")], ids=["OpenSSH", "PEM"])
def test_public_key_matches_the_ssh_agent_format(form: tuple[str, ...], tmp_path: pathlib.Path) -> None:
    key = made(tmp_path / "id", "open sesame", *form)
    public = tmp_path / "id.pub"
    known = base64.b64decode(public.read_text().split()[1])
    assert public_key(str(key)) == known
    public.unlink()
    assert public_key(str(key)) == (b"" if form else known)


def test_passphrase_without_an_agent_is_reported_without_connecting(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    key = made(tmp_path / "id", "open sesame")
    host = HostSpec(name="a", address="192.0.2.1", ssh=SshSettings(key=str(key)))

    with pytest.raises(KeyFileError, match=r"no SSH agent has it loaded.*SSH_AUTH_SOCK.*ssh-add .*/id") as raised:
        log_in(host, SshAccess(known_hosts=tmp_path / "known_hosts"))

    assert (raised.value.exit_code, raised.value.host) == (2, "a")
