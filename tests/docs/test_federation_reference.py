"""The federation README mentions every command and kind."""

import pathlib
import re

from federation.api.kinds import definitions
from federation.cli import COMMANDS

README = (pathlib.Path(__file__).parents[2] / "federation" / "README.md").read_text()


def test_every_command_is_named() -> None:
    named = {words.split()[0] for words in re.findall(r"`([a-z ]+)`", README.partition("## Commands")[2])}
    assert set(COMMANDS) <= named


def test_every_kind_is_named() -> None:
    kinds = {one["spec"]["names"]["kind"] for one in definitions()}
    assert kinds <= set(re.findall(r"\w+", README.partition("## Kinds")[2]))
