"""A running federation does not undo the removal or replacement of its mark. `east` is in pull mode."""

import asyncio
from datetime import timedelta

import pytest
import pytest_asyncio

from federation.controllers.member_sync.guards.write_guard import POLL
from federation.membership.ownership import claim, mark as marks
from federation.membership.ownership.mark import Mark, federation_id, read_mark, write_mark
from tests.federations.simulated.rollout_fleet import NAMES, Fleet, fleet, wait_for

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def three(tmp_path_factory):
    async with fleet(tmp_path_factory.mktemp("home")) as running:
        yield running


async def test_released_members_are_marked_again_only_if_the_federation_survives(three: Fleet, monkeypatch) -> None:
    async def owners() -> list[str]:
        return [(await read_mark(member.client)).federation for member in three.members.values()]

    monkeypatch.setattr(claim, "RELEASE_PERIOD", timedelta(seconds=3 * POLL))
    marked = [await federation_id(three.stack.api)] * len(NAMES)
    await wait_for(owners, marked)

    for name, member in three.members.items():
        await claim.release(three.stack.api, name, member.client)

    await asyncio.sleep(2 * POLL)
    assert await owners() == [""] * len(NAMES)
    await wait_for(owners, marked)


async def test_take_over_between_reading_and_writing_the_mark_is_kept(three: Fleet, monkeypatch) -> None:
    west, successor = three.members["west"].client, Mark("another-id", "stage")

    async def overtaken_read(member):
        mark = await read_mark(member)
        if mark == Mark():
            await write_mark(west, successor)
        return mark

    monkeypatch.setattr(marks, "read_mark", overtaken_read)
    await write_mark(west, Mark())

    await asyncio.sleep(2 * POLL)
    assert await read_mark(west) == successor


@pytest.mark.parametrize(
    ("concurrent", "expected"),
    [(Mark("another-id"), (False, Mark("another-id"))), (Mark("own-id", "", "uid", 2), (True, Mark("previous-id")))],
    ids=["take-over", "new sequence"],
)
async def test_giving_up_notices_a_concurrent_write(three: Fleet, monkeypatch, concurrent, expected) -> None:
    west, writes = three.members["west"].client, [concurrent]

    async def overtaken_read(member):
        mark = await read_mark(member)
        if writes:
            await write_mark(west, writes.pop())
        return mark

    monkeypatch.setattr(claim, "read_mark", overtaken_read)
    await write_mark(west, Mark("own-id"))

    assert (await claim.give_up(west, "own-id", previous=Mark("previous-id")), await read_mark(west)) == expected
