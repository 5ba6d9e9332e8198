import zoneinfo
from collections.abc import Iterator

import pytest

from cluster.api.validation.workloads.batch import validate_cron_job
from cluster.machinery.cron_schedule import CronError, Schedule


@pytest.mark.parametrize(
    "schedule", ["* * * * *", "*/15 0-6/2 1,15 jan-mar ?", "@hourly", "@every 5m", "59 23 31 12 6", "5/10 * * * sun"]
)
def test_valid_schedule_is_accepted(schedule: str) -> None:
    Schedule.parse(schedule)


@pytest.mark.parametrize(
    ("schedule", "fault"),
    [
        ("", "empty spec string"),
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("x * * * *", 'failed to parse int from x: strconv.Atoi: parsing "x": invalid syntax'),
        ("* 24 * * *", "end of range (24) above maximum (23): 24"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("1/2/3 * * * *", "too many slashes: 1/2/3"),
        ("@every soon", 'failed to parse duration @every soon: time: invalid duration "soon"'),
        ("@every 5", 'failed to parse duration @every 5: time: missing unit in duration "5"'),
        ("@every 1d", 'failed to parse duration @every 1d: time: unknown unit "d" in duration "1d"'),
        ("@every 9999999h", 'failed to parse duration @every 9999999h: time: invalid duration "9999999h"'),
        ("TZ=Mars/Base * * * * *", "provided bad location Mars/Base: unknown time zone Mars/Base"),
        ("@fortnightly", "unrecognized descriptor: @fortnightly"),
    ],
)
def test_invalid_schedule_is_rejected(schedule: str, fault: str) -> None:
    with pytest.raises(CronError) as raised:
        Schedule.parse(schedule)
    assert str(raised.value) == fault


@pytest.fixture
def host_without_zones() -> Iterator[None]:
    before = zoneinfo.TZPATH
    zoneinfo.reset_tzpath(to=())
    zoneinfo.ZoneInfo.clear_cache()
    yield
    zoneinfo.reset_tzpath(to=before)


@pytest.mark.usefixtures("host_without_zones")
def test_time_zones_work_without_system_tzdata() -> None:
    faults = [error.field for error in validate_cron_job({"spec": {"timeZone": "Europe/Hamburg"}})]
    assert "spec.timeZone" in faults
    faults = [error.field for error in validate_cron_job({"spec": {"timeZone": "Europe/Berlin"}})]
    assert "spec.timeZone" not in faults
