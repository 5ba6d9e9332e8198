"""The settings that `federate protect` derives, at first and when it is repeated."""

import pytest
from msgspec.structs import replace

from federation.applications.command.claims import ClaimPlan
from federation.applications.command.options import Options, with_options
from federation.applications.command.sites import Presence, choose_standbys
from federation.applications.command.snapshots import snapshot_limits
from federation.applications.description.objects import policy_object, schedule_object, unprotected_spec
from federation.applications.description.spec import Bucket, Protection
from federation.errors import WrongInputError

NEW = Protection(Bucket("s3:https://s3.test/backups"), "east", ("west",), fencing=True)
GIVEN = pytest.mark.parametrize("given", [{}, {"loss_seconds": 120}, {"recovery_seconds": 200}])


def written(stored=(NEW, None, None), *, is_warm, snapshots=False, **given):
    """Return the settings, the policy and the schedule after one run."""
    options, (before, policy, schedule) = Options(namespace="shop", **given), stored
    wanted = with_options(before, options, None, is_new=not policy, takes_snapshots=snapshots)
    wanted = replace(wanted, warm_standby=is_warm)
    return wanted, policy_object(wanted, "shop", (), policy, ()), schedule_object(wanted, "shop", schedule)


def specs(objects):
    return [obj["spec"] for obj in objects[1:]]


def data(objects):
    return objects[1]["spec"]["failover"]["data"]


def test_only_a_given_loss_is_a_limit():
    assert "maxAgeSeconds" not in data(written(is_warm=True))
    limited = written(is_warm=True, loss_seconds=20)
    assert (data(limited)["maxAgeSeconds"], data(limited)["warmStandby"]) == (20, {"intervalSeconds": 3})
    assert specs(written(limited, is_warm=True)) == specs(limited)


@GIVEN
def test_a_later_conversion_gives_the_settings_of_a_warm_start(given):
    converted = written(written(is_warm=False, **given), is_warm=True)
    assert specs(converted) == specs(written(is_warm=True, **given))


def test_protection_after_a_removal_has_the_same_settings():
    first = written(is_warm=True)
    removed = {**first[1], "spec": unprotected_spec(first[1], "east")}
    assert written((NEW, removed, None), is_warm=True) == first


def test_backups_from_snapshots_are_hourly_unless_a_limit_or_an_earlier_run_has_chosen():
    hourly = written(is_warm=False, snapshots=True)
    assert (hourly[2]["spec"]["schedule"], data(hourly)["objectives"]) == ("@every 60m", {"lossSeconds": 10800})
    assert specs(written(hourly, is_warm=False, snapshots=True)) == specs(hourly)
    assert written(hourly, is_warm=False, snapshots=True, loss_seconds=3600)[2]["spec"]["schedule"] == "@every 20m"
    live = written(is_warm=False)
    assert specs(written(live, is_warm=False, snapshots=True)) == specs(written(hourly, is_warm=False)) == specs(live)


@pytest.mark.parametrize(
    ("schedule", "size", "expected"),
    [
        ("@every 60m", 100, ["up to 2,400.0 GiB a day"]),
        ("*/5 * * * *", 100, ["up to 28,800.0 GiB a day", "Backups in east, west may fall behind"]),
        ("@every 5m", 0, ["Backups in west may fall behind"]),
        ("@hourly", 0, []),
        ("sometimes", 1, ["is invalid"]),
    ],
)
def test_the_plan_states_what_snapshots_cost(schedule, size, expected):
    claims = [ClaimPlan(name="data", storage_class="disks", size=size * 2**30, is_cloned=bool(size))]
    lines = snapshot_limits({"schedule": schedule}, claims, "east", ["west"])
    assert all(part in line for part, line in zip(expected, lines, strict=True))


@pytest.mark.parametrize("standbys", [(), ("west",)])
def test_the_advice_for_a_standby_that_is_not_ready_is_to_wait_for_it(standbys):
    clusters = {name: {"metadata": {"name": name}} for name in ("east", "west")}
    with pytest.raises(WrongInputError) as raised:
        choose_standbys(Options(namespace="shop", standbys=standbys), "east", clusters, {"east": Presence()}, {})
    assert "when the member is Ready" in raised.value.next_step
