"""The problems that `federate status` shows. Pure."""

import datetime as dt

from msgspec.structs import replace

from cluster.notifications import tracking
from cluster.notifications.listing import ProblemList
from cluster.problems import Findings, Problem, Severity
from federation.api.records.reasons import Reason
from federation.problems.find import Observed, find_problems
from federation.problems.wording import sentence


def current_problems(
    observed: Observed, listed: ProblemList, silent: Problem | None, now: dt.datetime
) -> list[Problem]:
    """
    Return the list as the reporter's next pass would leave it, so that it shows the effect of the last command.

    Args:
        silent: The hold of all applications if the controller manager does not check them.
    """
    findings = Findings(find_problems(observed, now))
    time, days = now.timestamp(), {each.key: each.acknowledged for each in listed.problems}
    tracked = tracking.advance(tracking.resumed(listed.problems, time - 1), findings, time)
    problems = [
        each if each.severity is Severity.CRITICAL else replace(each, acknowledged=days.get(each.key, ""))
        for each in tracking.shown_in(tracked, time)
    ]
    if silent and observed.states:
        message = sentence(silent.message)
    elif listed.unknown:
        message = f"The list of problems is not current. {listed.unknown} Nothing fails over or is sent without it."
    else:
        return problems
    command, reason = f"federate init {observed.name}", Reason.CONTROLLER_SILENT.value
    remedy = f"The command restarts a service that has stopped. If it hangs, run `federate stop {observed.name}` first."
    return [Problem(reason, message, command, remedy=remedy, severity=Severity.CRITICAL), *problems]
