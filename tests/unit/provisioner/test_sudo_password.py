"""Reading the sudo password from a file instead of prompting."""

import pathlib

import pytest

from provisioner.cli.frame import PASSWORD_FILE, password_in_file, sudo_password
from provisioner.errors import InventoryError


def test_password_is_read_from_the_file_without_prompting(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "password"
    file.touch(mode=0o600)
    file.write_text(" open sesame \nmore\n")
    monkeypatch.setenv(PASSWORD_FILE, str(file))

    assert sudo_password(True) == ""
    assert password_in_file() == " open sesame "


@pytest.mark.parametrize(
    ("mode", "text", "told"),
    [(0o644, "sesame\n", "its mode is 644"), (0o600, "\n", "its first line is empty"), (None, "", "No such file")],
)
def test_unusable_file_is_reported_without_its_content(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, mode: int | None, text: str, told: str
) -> None:
    file = tmp_path / "password"
    if mode is not None:
        file.write_text(text)
        file.chmod(mode)
    monkeypatch.setenv(PASSWORD_FILE, str(file))

    with pytest.raises(InventoryError, match=told) as rejected:
        password_in_file()

    assert "sesame" not in str(rejected.value)


def test_password_is_empty_without_a_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(PASSWORD_FILE, raising=False)

    assert password_in_file() == ""
