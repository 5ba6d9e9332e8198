"""Automatic snapshots: parsing, freshness, and which ones are downloaded."""

import asyncio
import datetime as dt
import os
import pathlib
from collections.abc import Callable, Iterable, Sequence

import pytest

from cluster.snapshots.keep import Snapshot, file_name
from provisioner.actions.etcd.collect import missing_snapshots
from provisioner.actions.etcd.list_snapshots import merged
from provisioner.errors import ProvisionError
from provisioner.operations.host_snapshots import HostSnapshots, freshness, parse_host_snapshots
from provisioner.snapshots.fetch import fetch_file
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.waiting import TIMEOUT

NOW = dt.datetime(2026, 3, 1, 12, tzinfo=dt.UTC)


def taken(minutes_ago: int, folder: str = "/hosts") -> Snapshot:
    when = NOW - dt.timedelta(minutes=minutes_ago)
    return Snapshot(pathlib.Path(folder, file_name("dev", when, 1000 - minutes_ago)), "dev", when, 1000 - minutes_ago)


def has(*minutes_ago: int, failed: bool = False, since: int = 600) -> HostSnapshots:
    return HostSnapshots({taken(ago): 5 for ago in minutes_ago}, failed, NOW - dt.timedelta(minutes=since))


def test_host_output_is_parsed_and_unrelated_files_are_ignored() -> None:
    newer, older = taken(3).name, taken(50).name
    message = f"failed\n1772000000\n77 ./{newer}\n5 ./{older}\n5 ./other-20260301T110000Z-5.snapshot\n5 ./x.snapshot\n"

    snapshots = parse_host_snapshots(message, "dev")

    assert [(snapshot.name, size) for snapshot, size in snapshots.sizes.items()] == [(older, 5), (newer, 77)]
    assert (snapshots.newest, snapshots.failed) == (newer, True)
    assert snapshots.since == dt.datetime.fromtimestamp(1772000000, dt.UTC)
    assert parse_host_snapshots("inactive\n0\n", "dev") == HostSnapshots({}, False, None)
    assert parse_host_snapshots("", "dev").newest == ""


def test_snapshots_of_unreachable_hosts_are_unknown() -> None:
    assert freshness({}, 15, NOW, unknown=["a", "b"]).said == "The snapshots on a, b are unknown."
    assert freshness({"a": has(since=10)}, 15, NOW, unknown=["b"]).said.startswith("No reachable host has taken")


@pytest.mark.parametrize(
    ("snapshots", "said", "warnings"),
    [
        ({"a": has(50, 5), "b": has(20)}, "5 minutes old: revision 995, on a", []),
        ({"a": has(50), "b": has(46)}, "46 minutes old", ["no host has taken a snapshot for 46 minutes"]),
        ({"a": has(5, failed=True)}, "5 minutes old", ["a could not take its last snapshot"]),
        ({"a": has(300)}, "5 hours old", ["for 300 minutes"]),
        ({"a": has(since=10)}, "No host has taken", []),
        ({"a": has(since=46)}, "No host has taken", ["for 46 minutes"]),
        ({}, "No host has taken", []),
    ],
)
def test_age_of_the_newest_snapshot_is_reported(
    snapshots: dict[str, HostSnapshots], said: str, warnings: list[str]
) -> None:
    reported = freshness(snapshots, 15, NOW)
    assert said in reported.said
    assert len(reported.warnings) == len(warnings)
    assert all(part in warning for part, warning in zip(warnings, reported.warnings, strict=True))


def test_no_warning_if_snapshots_are_disabled() -> None:
    reported = freshness({"a": has(5000)}, 0, NOW)
    assert "snapshot_interval" in reported.said
    assert reported.warnings == ()


def test_local_and_expired_snapshots_are_not_fetched() -> None:
    here, hosts = [taken(60, "/here"), taken(5, "/here")], [taken(60), taken(30), taken(5), taken(1)]
    assert missing_snapshots(here, hosts, 48) == [taken(30), taken(1)]
    assert missing_snapshots(here, hosts, 1) == [taken(1)]
    assert missing_snapshots([*here, taken(1, "/here")], hosts, 1) == []


def test_snapshot_is_listed_once_with_all_its_locations() -> None:
    [first, second] = merged({"here": [taken(5, "/here")], "a": [taken(30), taken(5)]})
    assert (first.places, first.to_json()["snapshot"]) == (("a",), taken(30).name)
    assert (second.places, second.to_json()["snapshot"]) == (("here", "a"), str(taken(5, "/here").path))


class Pouring(FakeTransport):
    """Sends more chunks than the queue holds, from a thread like the real transport."""

    async def stream_out(self, argv: Sequence[str], take: Callable[[bytes], None]) -> CommandResult:
        def pour() -> None:
            for _ in range(100):
                take(b"12345")

        await asyncio.to_thread(pour)
        return CommandResult(0, "", "")


async def test_download_is_complete_or_leaves_no_file(tmp_path: pathlib.Path) -> None:
    await fetch_file(Pouring(), "/there", tmp_path / "a", 500)
    assert (tmp_path / "a").read_bytes() == b"12345" * 100
    with pytest.raises(ProvisionError, match="the download of b is incomplete: received 500 of 501 bytes"):
        await fetch_file(Pouring(), "/there", tmp_path / "b", 501)
    assert os.listdir(tmp_path) == ["a"]


async def test_full_local_disk_fails_the_download_without_blocking(tmp_path: pathlib.Path) -> None:
    def full(pieces: Iterable[bytes]) -> Iterable[bytes]:
        yield next(iter(pieces))
        raise OSError(28, "No space left on device")

    async with asyncio.timeout(TIMEOUT):
        with pytest.raises(OSError, match="No space left"):
            await fetch_file(Pouring(), "/there", tmp_path / "a", 500, through=full)
    assert os.listdir(tmp_path) == []
