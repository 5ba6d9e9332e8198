"""What a restore to a time tells the user, before and afterwards."""

from msgspec.structs import replace

from federation.api.records.state import DataState, Kind, Point, Restored
from federation.applications.status.losses import describe_restore
from federation.applications.status.points import restore_plan

TIME = "2026-12-30T14:03:52Z"


def test_the_estimate_says_what_it_leaves_out():
    point = Point(Kind.COPY, "copy", TIME, TIME, cluster="west", seconds=20)
    [estimate] = [line for line in restore_plan(DataState(), point, "", ()) if "about 20 s" in line]
    assert "grace period" in estimate


def test_a_restore_without_a_last_copy_says_where_the_later_writes_are():
    restored = Restored("backup", TIME, 0, "east", TIME, copy_time=TIME, requested_time=TIME, is_in_place=True)
    assert "`federate retained list`" in describe_restore(restored)
    assert describe_restore(replace(restored, undo="restore --at 1m")).endswith("to undo this, run `restore --at 1m`")
