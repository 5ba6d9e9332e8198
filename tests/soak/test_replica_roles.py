"""The roles of a replicated volume's directories on real Btrfs: no request deletes files that are in no copy."""

import pytest

from cluster.api.storage.local_volumes import Role
from cluster.data.copies.instant.node_copies import NodeCopies
from cluster.data.copies.instant.relay import Relay
from cluster.data.errors import BackupError, Reason
from cluster.kubelet.volumes.volume import VolumeError
from tests.copies.sites import MIB, running_site

VOLUME = "pvc-data"


@pytest.fixture
async def nodes(tmp_path):
    """The second one has a replica of the first one's volume, with the copy `one`."""
    async with running_site(tmp_path / "first") as first, running_site(tmp_path / "second") as second:
        await first.make("data")
        for site in (first, second):
            site.own = NodeCopies(site.client, "node")
        await second.own.create_replica(VOLUME, 64 * MIB)
        (first.files("data") / "table").write_bytes(bytes(range(256)) * 8192)
        await send(first, second, "one")
        yield first, second


async def send(source, target, name):
    await source.own.take([VOLUME], name)
    await (relay := Relay(source.own, target.own)).send(VOLUME, VOLUME, name)
    return relay.sent


async def role(site):
    return (await site.own.listing(VOLUME)).role


def can_mount(site):
    try:
        return bool(site.store.current_files(VOLUME, for_writing=True))
    except VolumeError:
        return False


async def test_the_nodes_change_places_and_continue_with_a_difference(nodes):
    first, second = nodes
    assert (can_mount(first), can_mount(second)) == (True, False)
    await first.own.close(VOLUME)
    first.kill()
    first.start()
    assert (await role(first), can_mount(first)) == (Role.CLOSED, False)
    for _ in range(2):
        await second.own.promote(VOLUME, "one")
        await first.own.demote(VOLUME, "one")
    assert (can_mount(first), can_mount(second)) == (False, True)
    assert await second.own.is_unchanged(VOLUME, "one")
    assert (list(first.files("data").iterdir()), (second.files("data") / "table").stat().st_size) == ([], 2 * MIB)
    (second.files("data") / "log").write_text("later")
    assert not await second.own.is_unchanged(VOLUME, "one")
    assert await send(second, first, "two") < 2000
    assert (first.files("data", "two") / "log").read_text() == "later"


async def test_late_requests_delete_no_write(nodes):
    first, _ = nodes
    (first.files("data") / "log").write_text("never copied")
    for is_closed in (False, True):
        if is_closed:
            await first.own.close(VOLUME)
        await first.own.create_replica(VOLUME, 64 * MIB)
        for request in (
            first.own.demote(VOLUME, "one"),
            first.own.promote(VOLUME, "one"),
            first.own.delete_replica(VOLUME),
        ):
            with pytest.raises(BackupError) as refusal:
                await request
            assert refusal.value.reason is Reason.EXISTING_DATA
    with pytest.raises(BackupError, match="being handed over"):
        await first.activate("data", "one", replace=True)
    assert (first.files("data") / "log").read_text() == "never copied"


async def test_only_the_last_close_can_be_undone(nodes):
    first, _ = nodes
    (mounted := first.files("data") / "in-use").touch()
    with pytest.raises(BackupError) as refusal:
        await first.own.close(VOLUME)
    assert refusal.value.reason is Reason.CLAIM_IN_USE
    mounted.unlink()
    await first.own.close(VOLUME)
    earlier = (await first.own.listing(VOLUME)).token
    await first.own.close(VOLUME)
    with pytest.raises(BackupError, match="has changed"):
        await first.own.open(VOLUME, earlier)
    await first.own.open(VOLUME, (await first.own.listing(VOLUME)).token)
    assert can_mount(first)


async def test_a_backup_cannot_take_an_empty_replica_for_the_volume(nodes):
    _, second = nodes
    with pytest.raises(BackupError, match="only a replica"):
        await second.take(["data"], "backup")
    await second.own.delete_replica(VOLUME)
    assert second.store.volumes() == []


async def test_a_node_that_has_lost_its_image_takes_a_new_replica(nodes):
    first, second = nodes
    second.kill()
    second.store.pool.remove()
    second.start()
    await second.own.create_replica(VOLUME, 64 * MIB)
    await send(first, second, "two")
    assert (await role(second), (second.files("data", "two") / "table").stat().st_size) == (Role.REPLICA, 2 * MIB)
