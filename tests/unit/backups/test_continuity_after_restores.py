"""When a restore of claim `a` explains that claim `b` is not the one that was backed up."""

import msgspec
import pytest

from cluster.clock import utc_now
from cluster.data.applications.contents import WHOLE, Contents, contents_of
from cluster.data.backups.history.continuity import Break, breaks_with
from cluster.data.backups.history.lines import Backup, Consistency, Earlier

CLAIMS = {name: {"metadata": {"name": name, "uid": name}, "spec": {"volumeName": name}} for name in "ab"}


def backup(sequence, claims):
    fields = {"claims": tuple(claims), "contents": tuple(Contents(name, f"old-{name}") for name in claims)}
    return Backup(
        name=f"n{sequence}", time=utc_now(), consistency=Consistency.LIVE, origin="east", sequence=sequence, **fields
    )


@pytest.mark.parametrize(
    ("restored", "was_lost", "is_break"),
    [(1, False, False), (1, True, True), (2, False, True), (WHOLE, False, True)],
    ids=["from before b", "b was lost already", "from a backup with b", "moved"],
)
def test_only_a_restore_to_before_a_claim_lets_it_begin_empty(restored, was_lost, is_break):
    parent = msgspec.structs.replace(backup(3, "ab"), earlier=(Earlier("b", "n2", 2, utc_now()),) * was_lost)
    contents = Contents("a", contents_of(CLAIMS["a"]).id, (("old-a", restored),)), contents_of(CLAIMS["b"])

    breaks = breaks_with(parent, CLAIMS, contents, CLAIMS, [backup(1, "a"), backup(2, "ab"), parent])

    assert breaks == ({"b": Break.REPLACED} if is_break else {})
