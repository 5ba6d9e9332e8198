"""The loss of an idle application, whose copy is confirmed instead of replaced."""

import pytest

from cluster.machinery.timestamps import parse_time
from federation.api.records.current_copies import with_current_copy
from federation.api.records.state import DataState, Measurements, Standby
from federation.applications.decisions.objectives import measured_loss


@pytest.mark.parametrize(("confirmed", "seconds"), [({}, 900), ({"first": "2026-01-01T00:00:55Z"}, 5)])
def test_a_slow_copy_counts_as_the_loss_only_until_it_is_confirmed(confirmed, seconds):
    copied = "2026-01-01T00:00:00Z"
    measurements, standby = Measurements(point=copied, peak_seconds=900), Standby("east-1", time=copied, copy="first")
    east = {"metadata": {"name": "east"}, "status": {"currentCopies": confirmed}}

    shown = with_current_copy(DataState("east", standby=standby, measurements=measurements), [east]).measurements

    assert measured_loss(shown, parse_time("2026-01-01T00:01:00Z")).seconds == seconds
