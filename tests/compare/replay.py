"""Run a suite on Hanse and compare the result with upstream's."""

from collections.abc import Sequence

from tests.compare.differences import Report, compare, load_accepted, matches
from tests.compare.recordings import recorded
from tests.compare.suite import ComparisonError, Observations, Scenario, Suite, observe


async def compare_with(upstream: Observations, suite: Suite, scenarios: Sequence[Scenario]) -> Report:
    accepted = load_accepted(suite.folder)
    hanse = await observe(suite, "hanse", scenarios)
    return compare(
        upstream, hanse, accepted, [scenario.name for scenario in suite.scenarios() if scenario.name not in hanse]
    )


def sample(suite: Suite, patterns: Sequence[str]) -> list[Scenario]:
    """
    Return the scenarios whose names match a pattern, for a replay that is short enough for `make test`.

    Raises ComparisonError if a pattern matches nothing, or if a group (a name up to its first slash) is left out.
    """
    scenarios = suite.scenarios()
    selected = [scenario for scenario in scenarios if any(matches(pattern, scenario.name) for pattern in patterns)]
    if unused := [pattern for pattern in patterns if not any(matches(pattern, scenario.name) for scenario in selected)]:
        raise ComparisonError(f"the suite {suite.name} has no scenario {', '.join(unused)}")
    if missing := _groups(scenarios) - _groups(selected):
        raise ComparisonError(f"add a scenario of {', '.join(sorted(missing))} to the sample of the suite {suite.name}")
    return selected


def _groups(scenarios: Sequence[Scenario]) -> set[str]:
    return {scenario.name.partition("/")[0] for scenario in scenarios}


async def assert_replays(suite: Suite, scenarios: Sequence[Scenario] | None = None) -> None:
    """Fail if Hanse differs from the recording, except as accepted.yaml allows. By default all scenarios run."""
    selected = suite.scenarios() if scenarios is None else scenarios
    assert selected, f"no scenario of the suite {suite.name} is selected"
    report = await compare_with(recorded(suite, selected), suite, selected)
    assert report.passed, str(report)
