"""The manual lists every command and kind of the federation."""

import re

from federation.api.kinds import definitions
from federation.cli import COMMANDS
from tests.docs.reference import ROOT


def test_every_command_is_listed() -> None:
    page = (ROOT / "docs" / "reference" / "federate.md").read_text()
    assert {name for name, row in COMMANDS.items() if row.section} <= set(
        re.findall(r"^## `federate ([\w-]+)", page, re.M)
    )


def test_every_kind_is_listed() -> None:
    section = (ROOT / "docs/federation/placement.md").read_text().partition("## Kinds")[2].partition("\n## ")[0]
    kinds = {definition["spec"]["names"]["kind"] for definition in definitions()}
    assert kinds <= set(re.findall(r"\w+", section))
