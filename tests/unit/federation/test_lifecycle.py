"""Backup files of a local federation, and the detection of outdated services."""

import json
import sqlite3
import stat
import sys
import tarfile
import threading

import pytest

from cluster.snapshots.store_file import BUMP, copy_files, seal_copy
from cluster.store.embedded.address import parse_address
from cluster.store.embedded.database import Database
from cluster.store.embedded.file import open_file
from federation.errors import WrongInputError
from federation.host.home import FederationConfig, Home
from federation.host.lifecycle import archive, backup_key, backups
from federation.host.processes import Processes, Service
from federation.host.services import prepare


def opened(path):
    return open_file(parse_address(f"embedded://{path}"))


def put(connection, revision):
    connection.execute(
        "INSERT INTO history VALUES (?, ?, 1, 1, 0, ?)", (revision << 20, b"%d" % revision, bytes(20_000))
    )


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / 'my "home" 100%'))
    found = Home("prod")
    config = FederationConfig("prod", "fed.example.com", data_dir=str(found.path / "data"))
    found.write(config)
    prepare(found, config)
    opened(found.path / "data" / "store.db").close()
    return found


def test_a_store_in_use_is_copied_without_gaps(tmp_path):
    connection, done = opened(tmp_path / "store.db"), threading.Event()
    put(connection, 1)

    def write():
        for revision in range(2, 1000):  # several checkpoints
            put(connection, revision)
        done.set()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        while True:
            copy_files(tmp_path / "store.db", tmp_path / "copy.db")
            revision = seal_copy(tmp_path / "copy.db")
            copy = sqlite3.connect(tmp_path / "copy.db")
            assert copy.execute("SELECT count(*) FROM history").fetchone() == (revision,)
            copy.close()
            if done.is_set():
                break
    finally:
        writer.join()
        connection.close()


def test_a_restored_store_continues_above_the_replaced_one_without_history(tmp_path):
    opened(tmp_path / "store.db").close()
    seal_copy(tmp_path / "store.db", above=500)
    database = Database(opened(tmp_path / "store.db"), 1 << 30)
    assert (database.revision, database.compacted) == (500 + BUMP, 500 + BUMP)
    database.close()


@pytest.mark.parametrize(
    "damage",
    [lambda _: b"", lambda _: b"text", lambda data: data[:-20], lambda data: data[:900] + bytes(8) + data[908:]],
)
def test_a_damaged_backup_is_rejected_and_changes_nothing(home, tmp_path, damage):
    file = backups.backup(home, tmp_path / "backup", print)
    file.write_bytes(damage(file.read_bytes()))
    before = sorted(home.path.parent.rglob("*"))
    with pytest.raises(WrongInputError, match="not a usable backup"):
        backups.restore(home, file, print)
    assert sorted(home.path.parent.rglob("*")) == before


def test_a_backup_is_never_overwritten_and_belongs_to_one_name(home, tmp_path):
    file = backups.backup(home, tmp_path / "backup", print)
    with pytest.raises(WrongInputError, match="already exists"):
        backups.backup(home, file, print)
    with pytest.raises(WrongInputError, match="taken from federation prod"):
        archive.unpack(Home("stage"), file, tmp_path, backup_key.key_file(home))


def test_only_its_key_opens_a_backup(home, tmp_path):
    lines = []
    file, key = backups.backup(home, None, lines.append), backup_key.key_file(home)
    assert str(key) in lines[0]
    assert (stat.S_IMODE(key.stat().st_mode), list(file.parent.iterdir())) == (0o600, [file])
    assert not tarfile.is_tarfile(file)
    assert (home.path / "pki/ca.key").read_bytes()[40:80] not in file.read_bytes()
    assert not list(home.path.glob(".*"))

    saved = key.rename(tmp_path / "saved.key")
    with pytest.raises(WrongInputError, match="cannot read the key"):
        backups.restore(home, file, print)
    backups.backup(home, None, print)
    with pytest.raises(WrongInputError, match="is not its key"):
        backups.restore(home, file, print)
    with pytest.raises(WrongInputError, match="64 hexadecimal digits"):
        backups.restore(home, file, print, key_file=file)
    archive.unpack(home, file, tmp_path, saved)
    assert (tmp_path / "pki/ca.key").read_bytes() == (home.path / "pki/ca.key").read_bytes()


def test_a_backup_that_is_not_encrypted_needs_no_key(home, tmp_path):
    archive.unpack(home, backups.backup(home, None, print), tmp_path)
    backup_key.key_file(home).unlink()
    with tarfile.open(file := tmp_path / "prod.tar.gz", "w:gz") as plain:
        for name in (archive.CONFIG, *archive.KEYS, archive.ORIGIN, archive.STORE):
            plain.add(tmp_path / name, name)
    (folder := tmp_path / "unpacked").mkdir()
    assert archive.unpack(home, file, folder).config == home.require()
    assert (folder / "pki/ca.key").read_bytes() == (home.path / "pki/ca.key").read_bytes()


def test_a_service_that_an_earlier_version_started_is_restarted(tmp_path):
    running, service = Processes(tmp_path), Service("sleeper", (sys.executable, "-c", "import time; time.sleep(600)"))
    try:
        assert (running.start(service), running.start(service)) == (True, False)
        record = json.loads((tmp_path / "sleeper.pid").read_text())
        del record["code"]
        (tmp_path / "sleeper.pid").write_text(json.dumps(record))
        assert (running.start(service), running.start(service)) == (True, False)
    finally:
        running.stop("sleeper")
