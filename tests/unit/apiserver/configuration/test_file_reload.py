from pathlib import Path

import pytest

from cluster.apiserver.configuration.file_reload import FileChanges


def test_changed_file_is_reloaded_once(tmp_path: Path) -> None:
    file = tmp_path / "tokens.csv"
    file.write_text("one")
    files = FileChanges([str(file)])
    read: list[str] = []
    files.on_change("the token file", [str(file), ""], lambda: read.append(file.read_text()))
    files.poll()
    assert read == []
    file.write_text("another")
    files.poll()
    files.poll()
    assert read == ["another"]


def test_change_between_first_read_and_registration_is_detected(tmp_path: Path) -> None:
    file = tmp_path / "ca.crt"
    files = FileChanges([str(file)])
    file.write_text("new")
    read: list[str] = []
    files.on_change("the CA", [str(file)], lambda: read.append(file.read_text()))
    files.poll()
    assert read == ["new"]


def test_mismatched_files_are_retried_until_they_match(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    certificate, key = tmp_path / "crt", tmp_path / "key"
    certificate.write_text("a")
    key.write_text("a")
    files = FileChanges([str(certificate), str(key)])
    loaded: list[str] = []

    def load() -> None:
        if certificate.read_text() != key.read_text():
            raise ValueError("key and certificate differ")
        loaded.append(key.read_text())

    files.on_change("the certificate", [str(certificate), str(key)], load)
    certificate.write_text("bb")
    files.poll()
    files.poll()
    assert loaded == []
    assert caplog.text.count("key and certificate differ") == 1
    key.write_text("bb")
    files.poll()
    assert loaded == ["bb"]
