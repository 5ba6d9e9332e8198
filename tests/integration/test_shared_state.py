"""Export, import and share a cluster's state between separate state directories. moto simulates the bucket."""

import dataclasses
import datetime as dt
import functools
import os
import pathlib
import re
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from click.testing import CliRunner, Result

from provisioner.actions.describe import describe_record
from provisioner.actions.status.read import read_lock_holder
from provisioner.actions.team_state import locked_state, refresh_state
from provisioner.cli import provision
from provisioner.errors import ProvisionError
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.progress import PlainProgress
from provisioner.sharing.archive import StateKey, read_files
from provisioner.sharing.bucket import StateObject
from provisioner.sharing.link import read_link, write_link
from provisioner.state import ClusterHome, ClusterRecord, LockedError
from tests.moto_server import moto_server

pytestmark = pytest.mark.timeout(600)  # the first use installs moto

RECORD = ClusterRecord(provider="static", inventory="hosts: [{name: m, address: 127.0.0.1}]", inventory_name="a.yaml")
KILLED_RUN = """
import os, pathlib, signal, sys
from provisioner.actions.team_state import locked_state
from provisioner.progress import PlainProgress
from provisioner.state import ClusterHome
home = ClusterHome(pathlib.Path(sys.argv[1]), "prod")
with locked_state(home, PlainProgress()):
    (home.pki / "sent.key").write_text("sent")
    home.checkpoint()
    (home.pki / "unsent.key").write_text("unsent")
    os.kill(os.getpid(), signal.SIGKILL)
"""


def call(home: ClusterHome, *arguments: str) -> Result:
    env = {"HANSE_HOME": str(home.path.parents[1])}
    return CliRunner().invoke(provision, ["state", *arguments], env=env, catch_exceptions=False, prog_name="provision")


def succeed(home: ClusterHome, *arguments: str) -> str:
    result = call(home, *arguments)
    assert result.exit_code == 0, result.output
    return result.output


def kill_a_run(home: ClusterHome) -> None:
    done = subprocess.run([sys.executable, "-c", KILLED_RUN, str(home.path.parents[1])], check=False)
    assert done.returncode == -signal.SIGKILL


def unlock(home: ClusterHome) -> None:
    [lock_id] = re.findall(r"--id (\w+)", call(home, "unlock", "prod").output)
    assert call(home, "unlock", "prod", "--id=other").exit_code == 1
    succeed(home, "unlock", "prod", f"--id={lock_id}")


@pytest.fixture(autouse=True)
def passphrase(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    path = tmp_path / "passphrase"
    path.touch(0o600)
    path.write_text("a passphrase for the test\n")
    monkeypatch.setenv("HANSE_STATE_PASSPHRASE_FILE", str(path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    return path


@pytest.fixture(autouse=True)
def keys_derived_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Derive the key for a passphrase and salt only once, because scrypt is slow by design."""
    derive = functools.cache(StateKey.derive)
    monkeypatch.setattr(StateKey, "derive", lambda passphrase, salt=b"": derive(passphrase, salt or os.urandom(16)))


@pytest.fixture
def first(tmp_path: pathlib.Path) -> ClusterHome:
    home = ClusterHome(tmp_path / "first", "prod")
    home.write_record(RECORD)
    issue_certificates(describe_record(home, RECORD), home.pki, dt.datetime.now(dt.UTC))
    return home


@pytest.fixture
def second(tmp_path: pathlib.Path) -> ClusterHome:
    return ClusterHome(tmp_path / "second", "prod")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with moto_server(tmp_path_factory.mktemp("moto") / "log") as url:
        yield url


@pytest.fixture
def location(server: str, first: ClusterHome, second: ClusterHome) -> tuple[str, str]:
    """Share the first operator's state, and attach the second."""
    boto3.client("s3", endpoint_url=server).create_bucket(Bucket="states")
    arguments = f"s3://states/{uuid.uuid4().hex}", f"--s3-endpoint={server}"
    succeed(first, "share", "prod", *arguments)
    succeed(second, "attach", "prod", *arguments)
    return arguments


def test_export_is_encrypted_and_imports_with_the_right_passphrase_only(
    first: ClusterHome, second: ClusterHome, tmp_path: pathlib.Path, passphrase: pathlib.Path
) -> None:
    file = tmp_path / "prod.state"
    succeed(first, "export", "prod", str(file))
    assert b"PRIVATE KEY" not in file.read_bytes()

    succeed(second, "import", str(file))
    assert read_files(second) == read_files(first)
    assert (second.pki / "ca.key").stat().st_mode & 0o777 == 0o600

    (second.pki / "ca.key").write_text("newer")
    assert "--replace" in call(second, "import", str(file)).output
    assert (second.pki / "ca.key").read_text() == "newer"
    succeed(second, "import", str(file), "--replace")
    assert read_files(second) == read_files(first)

    assert "is not a state archive" in call(second, "import", str(passphrase)).output
    passphrase.write_text("short\n")
    assert "the passphrase is wrong" in call(second, "import", str(file)).output
    assert "too short" in call(first, "export", "prod", str(file)).output


@pytest.mark.usefixtures("location")
def test_status_names_the_colleague_who_holds_the_lock(first: ClusterHome, second: ClusterHome) -> None:
    kill_a_run(first)

    holder, lock_id = read_lock_holder(second, print)

    assert (", process " in holder, lock_id) == (True, read_link(first).lock_id)
    assert read_lock_holder(first, print) == ("", ""), "its own run was killed, so that one is interrupted"


def test_local_machines_cannot_be_exported(first: ClusterHome, tmp_path: pathlib.Path) -> None:
    first.write_record(ClusterRecord(provider="local", nodes=1, subnet="10.89.0.0/24"))
    assert "local machines" in call(first, "export", "prod", str(tmp_path / "prod.state")).output


def test_concurrent_runs_are_serialized(
    first: ClusterHome, second: ClusterHome, location: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with locked_state(first, PlainProgress()):
        with pytest.raises(LockedError, match=f"process {os.getpid()}"), locked_state(second, PlainProgress()):
            pass
        (first.path / "count").write_text("0")

    def count(home: ClusterHome) -> None:
        for _ in range(4):
            with locked_state(home, PlainProgress()):
                (home.path / "count").write_text(str(int((home.path / "count").read_text()) + 1))

    monkeypatch.setenv("HANSE_LOCK_TIMEOUT", "300")
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(count, (first, second)))

    for home in (first, second):
        refresh_state(home, PlainProgress())
        assert (home.path / "count").read_text() == "8"


def test_killed_run_resumes_on_its_machine_and_can_be_taken_over_from_another(
    first: ClusterHome, second: ClusterHome, location: tuple[str, str]
) -> None:
    kill_a_run(first)
    with locked_state(first, PlainProgress()):
        assert (first.pki / "unsent.key").exists()
        for name in ("sent.key", "unsent.key"):
            (first.pki / name).unlink()

    kill_a_run(first)
    unlock(second)
    with locked_state(second, PlainProgress()):
        assert [path.name for path in second.pki.glob("*sent.key")] == ["sent.key"]
        (second.pki / "sent.key").write_text("replaced")

    refresh_state(first, PlainProgress())
    assert read_files(first) == read_files(second)
    assert [path.read_text() for path in first.path.glob("unsent/*/pki/unsent.key")] == ["unsent"]


def test_run_whose_lock_was_removed_cannot_overwrite_the_state(
    first: ClusterHome, second: ClusterHome, location: tuple[str, str]
) -> None:
    def overtaken_run() -> None:
        with locked_state(first, PlainProgress()):
            unlock(second)
            with locked_state(second, PlainProgress()):
                (second.path / "owner").write_text("second")
            (first.path / "owner").write_text("first")

    with pytest.raises(LockedError, match="lost its lock"):
        overtaken_run()

    refresh_state(first, PlainProgress())
    assert (first.path / "owner").read_text() == "second"


def test_an_old_state_under_a_higher_revision_is_rejected(first, second, location):
    shared = StateObject(first, location[0], location[1].partition("=")[2])
    old = shared.read()
    with locked_state(first, PlainProgress()):
        (first.path / "owner").write_text("first")
    shared.write(dataclasses.replace(old, revision=99), shared.read())

    with pytest.raises(ProvisionError, match="older state"):
        refresh_state(first, PlainProgress())
    assert (first.path / "owner").exists()


def test_destroy_reaches_colleagues_and_frees_the_name(
    first: ClusterHome, second: ClusterHome, location: tuple[str, str], server: str
) -> None:
    stored = StateObject(first, location[0], server).read()
    assert stored is not None
    assert b"PRIVATE KEY" not in stored.archive

    with locked_state(first, PlainProgress()):
        first.remove()

    assert not first.path.exists()
    with pytest.raises(ProvisionError, match="was destroyed from another machine"):
        refresh_state(second, PlainProgress())
    succeed(second, "detach", "prod")
    succeed(second, "share", "prod", *location)
    succeed(second, "detach", "prod")
    assert "already exists" in call(second, "share", "prod", *location).output


def test_inaccessible_bucket_blocks_changes_but_not_reading(
    first: ClusterHome, location: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    link = read_link(first)
    assert link is not None
    write_link(first, dataclasses.replace(link, url="s3://deleted"))

    refresh_state(first, PlainProgress(sys.stderr))

    assert "may be outdated" in capsys.readouterr().err
    with pytest.raises(ProvisionError, match="cannot access the shared state"), locked_state(first, PlainProgress()):
        pass
