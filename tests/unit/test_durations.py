import datetime as dt

import pytest

from cluster.durations import go_nanoseconds, go_seconds, parse_duration


@pytest.mark.parametrize(
    ("text", "nanoseconds"),
    [
        ("0", 0),
        ("-0", 0),
        ("+5s", 5 * 10**9),
        ("500us", 500_000),
        ("1.µs", 1000),
        (".5ms", 500_000),
        ("-1h30m", -5400 * 10**9),
        ("0.3333333333333333333h", 1200 * 10**9 - 1),
        ("0" * 5000 + "1." + "0" * 5000 + "s", 10**9),
        ("9223372036854775807ns", 2**63 - 1),
    ],
    ids=lambda value: str(value)[:24],
)
def test_durations_of_go(text, nanoseconds):
    assert go_nanoseconds(text) == nanoseconds


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", 'time: invalid duration ""'),
        ("-", 'time: invalid duration "-"'),
        (".s", 'time: invalid duration ".s"'),
        ("3", 'time: missing unit in duration "3"'),
        ("1.2.3s", 'time: missing unit in duration "1.2.3s"'),
        ("1d", 'time: unknown unit "d" in duration "1d"'),
        ("1 s", 'time: unknown unit " s" in duration "1 s"'),
        ("9223372036854775808ns", 'time: invalid duration "9223372036854775808ns"'),
    ],
)
def test_an_invalid_duration_has_the_message_of_go(text, message):
    with pytest.raises(ValueError, match=f"^{message}$"):
        go_nanoseconds(text)


def test_a_length_of_time_is_not_negative():
    assert go_seconds("1m0.5s") == 60.5
    with pytest.raises(ValueError, match="negative"):
        go_seconds("-1s")


@pytest.mark.parametrize("text", ["1d12h", "36h", "1.5 Days", " 1 day 12 hours "])
def test_durations_of_people(text):
    assert parse_duration(text) == dt.timedelta(hours=36)
