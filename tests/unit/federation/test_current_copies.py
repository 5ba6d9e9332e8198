"""The loss of an idle application, whose copy is confirmed instead of replaced."""

import msgspec
import pytest

from cluster.machinery.timestamps import parse_time
from federation.failover.choice.objectives import measured_loss
from federation.failover.records.current_copies import with_current_copy
from federation.failover.records.state import Measurements


@pytest.mark.parametrize(("confirmed", "seconds"), [({}, 900), ({"first": "2026-01-01T00:00:55Z"}, 5)])
def test_a_slow_copy_counts_as_the_loss_only_until_it_is_confirmed(confirmed, seconds):
    copied = "2026-01-01T00:00:00Z"
    measurements = msgspec.to_builtins(Measurements(point=copied, peak_seconds=900))
    data = {"cluster": "east", "standby": {"copy": "first", "time": copied}, "measurements": measurements}
    east = {"metadata": {"name": "east"}, "status": {"currentCopies": confirmed}}

    shown = with_current_copy({"spec": {"data": data}}, [east])["spec"]["data"]["measurements"]

    assert measured_loss(msgspec.convert(shown, Measurements), parse_time("2026-01-01T00:01:00Z")).seconds == seconds
