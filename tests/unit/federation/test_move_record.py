"""Operators with different versions of Hanse share the record of an unfinished move."""

import pytest

from federation.api.records.move_request import Request
from federation.applications.operations.moves.record import Claims, MoveRecord, Templates, decode_record
from federation.migration.promote import Refused

RECORD = MoveRecord("1", Request("east", "west", "shop"), (), Templates(), Claims(("data",)), has_stopped=True)


def test_record_is_read_as_written():
    assert decode_record(RECORD.encode(), "DataOperation move") == RECORD


def test_newer_record_names_the_version_that_can_resume_the_move():
    newer = RECORD.encode() | {"format": 99, "hanse": "9.0.0"}
    with pytest.raises(Refused, match=r"Use Hanse 9\.0\.0 or newer"):
        decode_record(newer, "DataOperation move")


def test_other_content_is_rejected():
    with pytest.raises(Refused, match="DataOperation move is not the record of a move"):
        decode_record({}, "DataOperation move")
