"""The instant copy of a replica is not newer than that of its primary on another node."""

import asyncio

import pytest

from cluster.clock import utc_now
from cluster.data.copies.instant.copies import InstantCopies, LocatedVolume, Taken


class RecordedCopies(InstantCopies):
    """A claim is named ROLE@NODE. A node's name is recorded in lower case when its copy begins, then in upper case."""

    events = ""

    async def _volume(self, name):
        role, node = name.split("@")
        return LocatedVolume(node, role, is_copied_first=role == "replica")

    async def _change(self, _method, path, _kind, **_params):
        node = path.split("/")[4]
        self.events += node
        await asyncio.sleep(0)
        self.events += node.upper()
        return Taken(utc_now())


@pytest.mark.parametrize(
    ("claims", "events"),
    [
        ("primary@a files@b", "abAB"),
        ("primary@a replica@b replica@c", "bcBCaA"),
        ("primary@a replica@b files@b", "bBaA"),
        ("primary@a replica@a replica@b", "bBaA"),
    ],
)
async def test_the_copy_of_a_replica_ends_before_that_of_its_primary_begins(claims, events):
    copies = RecordedCopies(None, "shop")
    taken = await copies.take(claims.split(), "copy")
    assert (copies.events, set(taken.files)) == (events, set(claims.split()))
