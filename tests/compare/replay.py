"""Run a suite on Hanse and compare the result with upstream's."""

from collections.abc import Sequence

from tests.compare.differences import Report, compare, load_accepted
from tests.compare.recordings import recorded
from tests.compare.suite import Observations, Scenario, Suite, observe


async def compare_with(upstream: Observations, suite: Suite, scenarios: Sequence[Scenario]) -> Report:
    accepted = load_accepted(suite.folder)
    hanse = await observe(suite, "hanse", scenarios)
    return compare(
        upstream, hanse, accepted, [scenario.name for scenario in suite.scenarios() if scenario.name not in hanse]
    )


async def assert_replays(suite: Suite, scenarios: Sequence[Scenario] | None = None) -> None:
    """Fail if Hanse differs from the recording, except as accepted.yaml allows. By default all scenarios run."""
    selected = suite.scenarios() if scenarios is None else scenarios
    assert selected, f"no scenario of the suite {suite.name} is selected"
    report = await compare_with(recorded(suite, selected), suite, selected)
    assert report.passed, str(report)
