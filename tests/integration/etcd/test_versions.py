"""
The etcd behavior that minor version upgrades rely on, tested with real members.

Members can be downgraded only while one still runs the older version. The older version can open a snapshot restored by
the newer etcdutl.
"""

import asyncio
import json
import pathlib
import subprocess
import time
from collections.abc import Iterator, Sequence

import pytest

from cluster import settings
from cluster.snapshots.programs import EtcdPrograms
from provisioner.errors import ProvisionError
from provisioner.operations import etcd
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.integration.conftest import etcd_program
from tests.integration.etcd.members import Members
from tests.integration.etcd.older import older_etcd
from tests.waiting import TIMEOUT, eventually


class LocalTransport(FakeTransport):
    """A transport that runs the release's programs locally from a directory, without TLS."""

    def __init__(self, programs: pathlib.Path) -> None:
        super().__init__()
        self._programs = programs

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", once: bool = False) -> CommandResult:
        own = str(settings.CURRENT_RELEASE / "bin")
        words = [word.replace(own, str(self._programs)) for word in argv]
        words = [word for word in words if not word.startswith(("--cacert=", "--cert=", "--key="))]
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*words, stdin=pipe, stdout=pipe, stderr=pipe)
        out, message = await process.communicate(stdin)
        return CommandResult(process.returncode or 0, out.decode(), message.decode())


@pytest.fixture
def three(tmp_path: pathlib.Path) -> Iterator[Members]:
    members = Members(tmp_path, 3)
    yield members
    members.end()


@pytest.fixture
def one(tmp_path: pathlib.Path) -> Iterator[Members]:
    members = Members(tmp_path, 1)
    yield members
    members.end()


def test_members_can_be_downgraded_while_one_runs_older_version(three: Members) -> None:
    older, newer = older_etcd(), etcd_program()
    for number in range(3):
        three.run(number, older)
    three.wait_healthy(0, 1, 2)

    for number in (0, 1):
        three.run(number, newer)
        three.wait_healthy(number)
        three.ctl(number, "put", f"with-{number}", "newer")
    for number in (1, 0):
        three.run(number, older)
        three.wait_healthy(number)

    eventually(lambda: three.cluster_version() == "3.4.0", "the leader to set the cluster version")
    assert three.ctl(0, "get", "with-", "--prefix", "--keys-only").split() == ["with-0", "with-1"]


def test_older_version_rejects_newer_data_without_damaging_it(one: Members) -> None:
    older, newer = older_etcd(), etcd_program()
    one.run(0, newer)
    one.wait_healthy(0)
    one.ctl(0, "put", "key", "value")
    deadline = time.monotonic() + TIMEOUT
    while one.cluster_version() != "3.5.0":
        assert time.monotonic() < deadline
        time.sleep(0.2)

    assert one.run(0, older).wait(TIMEOUT) != 0
    one.run(0, newer)
    one.wait_healthy(0)

    assert one.ctl(0, "get", "key", "--print-value-only") == "value\n"


def test_older_version_opens_snapshot_restored_by_newer_tool(one: Members) -> None:
    one.run(0, etcd_program())
    one.wait_healthy(0)
    one.ctl(0, "put", "key", "value")
    snapshot = str(one.folder / "snapshot.db")
    one.ctl(0, "snapshot", "save", snapshot)
    one.stop(0)
    (one.folder / "m0").rename(one.folder / "before")
    restore = [
        str(one.tools / "etcdutl"), "snapshot", "restore", snapshot, f"--data-dir={one.folder / 'm0'}", "--name=m0",
        f"--initial-cluster={one.cluster}", f"--initial-advertise-peer-urls={one.peer(0)}",
        "--bump-revision=1000000000", "--mark-compacted",
    ]  # fmt: skip
    subprocess.run(restore, check=True, capture_output=True)

    one.run(0, older_etcd())
    one.wait_healthy(0)

    assert one.ctl(0, "get", "key", "--print-value-only") == "value\n"
    one.ctl(0, "put", "later", "value")
    response = json.loads(one.ctl(0, "get", "later", "-w", "json"))
    assert response["kvs"][0]["mod_revision"] > 1_000_000_000


@pytest.mark.parametrize("version", ["older", "newer"])
def test_member_and_snapshot_queries_work_with_both_versions(one: Members, version: str) -> None:
    program = pathlib.Path(older_etcd() if version == "older" else etcd_program())
    one.run(0, str(program))
    one.wait_healthy(0)
    for key in ("a", "b", "c"):
        one.ctl(0, "put", key, "value")
    host, url, file = LocalTransport(program.parent), one.urls[0], str(one.folder / "snapshots" / "taken.db")

    taken = asyncio.run(etcd.save_snapshot(host, file, endpoint=url))

    assert (taken.revision, taken.bytes) == (4, pathlib.Path(file).stat().st_size)
    assert asyncio.run(etcd.count_objects(host, endpoint=url)) == 3
    assert asyncio.run(etcd.count_objects(host, 2, endpoint=url)) == 1
    restored = f"--data-dir={one.folder / 'tried'}"
    asyncio.run(etcd.run_checked(host, EtcdPrograms().on_files("snapshot", "restore", file, restored), "restore it"))
    assert (one.folder / "tried" / "member").is_dir()
    (one.folder / "broken.db").write_bytes(bytes(9000))
    with pytest.raises(ProvisionError, match="read the snapshot"):
        asyncio.run(etcd.snapshot_facts(host, str(one.folder / "broken.db")))
