"""The reference of an application's reasons lists each once, and says what the code does about it."""

import ast
import re
from collections import defaultdict

from cluster.problems import Problem
from federation.api.records.reasons import BRIEF, Reason
from federation.applications.decisions.places import ADVISORY, safeguard_against
from tests.docs.pages import ROOT

FAILOVER = ROOT / "federation/applications"
NO_CLUSTER, UNUSABLE, WAITS = (
    "The application has no cluster",
    "A standby or its data is unusable",
    "The failover waits",
)
AT_RISK, WARNINGS = "The application is at risk", "Warnings"


def rows() -> list[tuple[str, str, list[str]]]:
    """Return each reason of the page with its section and the other cells of its row."""
    found = []
    for section in (ROOT / "docs/reference/failover-reasons.md").read_text().split("\n## ")[1:]:
        title, *lines = section.splitlines()
        for names, *cells in (line.strip("| ").split(" | ") for line in lines if line.startswith("| `")):
            found += [(name, title, cells) for name in re.findall(r"\w+", names)]
    return found


def listed_in(*sections: str) -> set[str]:
    return {name for name, section, _ in rows() if section in sections}


def functions_naming(*patterns: str) -> dict[str, set[str]]:
    """Return for each reason the functions in these files that name it."""
    found = defaultdict(set)
    for file in (file for pattern in patterns for file in FAILOVER.glob(pattern)):
        if "records.reasons import" not in (source := file.read_text()):
            continue
        for function in ast.walk(ast.parse(source)):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                for name in re.findall(r"\bReason\.([A-Z_]+)", ast.unparse(function)):
                    found[Reason[name]].add(function.name)
    return found


def test_each_reason_is_listed_once() -> None:
    assert sorted(name for name, _, _ in rows()) == sorted(Reason)


def test_no_operation_decides_by_a_reason_that_is_said_not_to_block() -> None:
    deciding = functions_naming("operations/*.py", "decisions/places.py", "controller/*.py")

    # The way back only adds advice to the message of ApplicationDown.
    assert listed_in(AT_RISK, WARNINGS) & deciding.keys() == {Reason.APPLICATION_DOWN}


def test_the_warnings_are_the_reasons_that_never_become_a_hold() -> None:
    named = functions_naming("*/*.py").items()
    only_warnings = {reason for reason, functions in named if all("warnings" in name for name in functions)}
    passed_on_as_warnings = {*ADVISORY, Reason.OPERATION_FAILED}

    assert listed_in(WARNINGS) == only_warnings | passed_on_as_warnings


def test_the_reasons_without_a_cluster_are_those_of_the_first_start() -> None:
    named = functions_naming("decisions/troubles.py").items()

    assert listed_in(NO_CLUSTER) == {reason for reason, functions in named if "_why_nowhere" in functions}


def test_brief_reasons_are_listed_as_waits() -> None:
    assert set(BRIEF) <= listed_in(WAITS, NO_CLUSTER)


def test_each_waiver_is_the_one_that_removes_the_obstacle() -> None:
    shown = {name: cells[-1].strip("`") for name, section, cells in rows() if section == UNUSABLE}
    safeguards = {name: safeguard_against(Problem(name, "")) for name in shown}

    assert shown
    assert shown == {name: safeguard.option if safeguard else "None" for name, safeguard in safeguards.items()}
