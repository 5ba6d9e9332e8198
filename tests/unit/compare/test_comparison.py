"""The comparison with upstream reports every difference, and refuses a recording that is out of date."""

import pytest

from tests.compare import suite as suite_module
from tests.compare.differences import ABSENT, Accepted, compare, differences, load_accepted
from tests.compare.recordings import record, recorded
from tests.compare.replay import assert_replays, sample
from tests.compare.suite import ComparisonError, Scenario, Suite, observe


@pytest.mark.parametrize(
    ("upstream", "hanse", "expected"),
    [
        ({"a": [1, {"b": 2}]}, {"a": [1, {"b": 2.0}]}, []),
        ({"a": [1, {"b": 2}]}, {"a": [1, {"b": 3}]}, [("a.1.b", 2, 3)]),
        ({"a": None}, {"b": 1}, [("a", None, ABSENT), ("b", ABSENT, 1)]),
        ({"a": [1]}, {"a": [1, 2]}, [("a", [1], [1, 2])]),
        ({"a": 1}, {"a": True}, [("a", 1, True)]),
    ],
)
def test_the_smallest_differing_parts_are_reported(upstream, hanse, expected):
    assert [
        (difference.path, difference.upstream, difference.hanse) for difference in differences("s", upstream, hanse)
    ] == expected


def test_an_entry_accepts_only_its_scenarios_and_path():
    upstream = {name: {"phase": "Running", "events": ["a"]} for name in ("probe-1", "hook-1")}
    hanse = {name: {"phase": "Failed", "events": ["b"]} for name in upstream}
    report = compare(upstream, hanse, [Accepted("probe-*", "events.*", "reason")])
    assert [(difference.scenario, difference.path) for difference in report.accepted] == [("probe-1", "events.0")]
    assert len(report.unexpected) == 3
    assert not report.passed


def test_an_entry_is_obsolete_only_if_all_its_scenarios_ran():
    entry = Accepted("probe-*", "*", "reason")
    same = {"probe-1": {}}
    assert compare(same, same, [entry], not_run=["probe-2"]).passed
    assert compare(same, same, [entry], not_run=["hook-1"]).obsolete == [entry]


def test_an_accepted_difference_needs_a_reason(tmp_path):
    (tmp_path / "accepted.yaml").write_text("- {scenarios: '*', path: '*'}")
    with pytest.raises(ComparisonError, match="needs scenarios, path and reason"):
        load_accepted(tmp_path)


@pytest.fixture
def suite_of(tmp_path, monkeypatch):
    """Return a factory of suites in which upstream doubles the input and Hanse squares it."""
    monkeypatch.setattr(suite_module, "SUITES_FOLDER", tmp_path)
    (tmp_path / "numbers").mkdir()

    async def calculate(side, scenarios):
        return {scenario.name: scenario.input * (2 if side == "upstream" else scenario.input) for scenario in scenarios}

    return lambda **inputs: Suite("numbers", lambda: [Scenario(*item) for item in inputs.items()], calculate)


async def test_a_replay_fails_on_a_difference_from_the_recording(suite_of):
    suite = suite_of(two=2, three=3)
    record(suite, await observe(suite, "upstream", suite.scenarios()))
    await assert_replays(suite, suite.scenarios()[:1])
    with pytest.raises(AssertionError, match=r"upstream: 6\n +hanse: +9"):
        await assert_replays(suite)


def test_a_sample_has_a_scenario_of_every_group(suite_of):
    suite = suite_of(**{"odd/one": 1, "odd/three": 3, "even/two": 2})
    assert [scenario.name for scenario in sample(suite, ["even/*", "odd/one"])] == ["odd/one", "even/two"]
    with pytest.raises(ComparisonError, match="add a scenario of even to"):
        sample(suite, ["odd/*"])
    with pytest.raises(ComparisonError, match="has no scenario odd/five"):
        sample(suite, ["*", "odd/five"])


def test_a_recording_is_refused_after_the_input_changed(suite_of):
    record(suite_of(a=1, b=2), {"a": 2, "b": 4})
    changed = suite_of(a=1, b=3)
    with pytest.raises(ComparisonError, match="current input of b;"):
        recorded(changed, changed.scenarios())
    record(changed, {"b": 6})
    assert recorded(changed, changed.scenarios()) == {"a": 2, "b": 6}
