"""
Parse and validate a runbook. Pure.

    # Title
    Needs: CLUSTER, HOST (the dead host's name)

    ## Meaning        what happened
    ## Impact         what works and what does not
    ## Diagnosis      how to confirm the problem
    ## Mitigation     how to fix it
    ## Rehearsed by   the tests that cause the failure and run this runbook

Commands are in fenced `sh` blocks. An optional second word gives the block's purpose:

    sh             run it; a non-zero exit code stops the run
    sh probe       must succeed before anything else runs, to confirm that the runbook applies
    sh gate        is retried until it succeeds or times out (`sh gate 60`, in seconds)
    sh rollback    runs if a later block fails, up to the next rollback block

The variables in `Needs` are passed in the environment. Text in angle brackets is only for readers.
"""

import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

SECTIONS = ("Meaning", "Impact", "Diagnosis", "Mitigation", "Rehearsed by")
GATE_TIMEOUT = 120  # seconds


class Purpose(StrEnum):
    """What a block of commands is for."""

    DO = "do"
    PROBE = "probe"
    GATE = "gate"
    ROLLBACK = "rollback"


@dataclass(frozen=True, slots=True)
class Block:
    """A block of commands and the paragraph before it."""

    purpose: Purpose
    commands: str
    about: str = ""
    timeout: int = 0
    """The timeout of a gate in seconds."""


@dataclass(frozen=True, slots=True)
class Runbook:
    """A parsed runbook."""

    name: str
    title: str
    needs: dict[str, str]
    """Variable -> explanation; empty if the name is self-explanatory."""
    diagnosis: tuple[Block, ...]
    mitigation: tuple[Block, ...]
    rehearsed_by: tuple[str, ...]
    """pytest node IDs: path, or path::name."""
    text: str


class InvalidRunbookError(ValueError):
    """The page is not a valid runbook. The message explains what is wrong and where."""


def read_page(name: str, text: str) -> Runbook:
    """Parse a runbook. Raises InvalidRunbookError."""
    lines = text.splitlines()
    if not lines or not lines[0].startswith("# "):
        raise InvalidRunbookError(f"{name}: the first line is not a title (`# What has happened`)")
    sections = _sections(name, lines)
    if missing := [section for section in SECTIONS if not sections.get(section, "").strip()]:
        raise InvalidRunbookError(f"{name}: there is no text under {', '.join(f'## {section}' for section in missing)}")
    if unexpected := [section for section in sections if section and section not in SECTIONS]:
        raise InvalidRunbookError(
            f"{name}: {', '.join(unexpected)} is not a runbook section; the sections are {', '.join(SECTIONS)}"
        )
    needs = _needs(name, sections[""])
    mitigation = tuple(_blocks(name, sections["Mitigation"]))
    if not any(block.purpose is Purpose.DO for block in mitigation):
        raise InvalidRunbookError(f"{name}: its mitigation has no commands; put them in blocks that start with ```sh")
    diagnosis = tuple(_blocks(name, sections["Diagnosis"]))
    used = set(
        re.findall(r"\$\{?([A-Z][A-Z_]*)\b", "\n".join(section.commands for section in (*diagnosis, *mitigation)))
    )
    if unknown := sorted(used - set(needs) - {"HOME", "PATH", "KUBECONFIG", "HANSE_HOME"}):
        raise InvalidRunbookError(f"{name}: commands use ${unknown[0]}, which is not listed under `Needs:`")
    rehearsed = tuple(re.findall(r"`(tests/[\w./]+(?:::\w+)?)`", sections["Rehearsed by"]))
    if not rehearsed:
        raise InvalidRunbookError(f"{name}: no test is named under ## Rehearsed by")
    return Runbook(name, lines[0][2:].strip(), needs, diagnosis, mitigation, rehearsed, text)


def _sections(name: str, lines: list[str]) -> dict[str, str]:
    """Return heading -> text. The text before the first heading has the key ""."""
    sections: dict[str, list[str]] = {"": []}
    section, fenced = "", False
    for line in lines[1:]:
        if line.startswith("```"):
            fenced = not fenced
        if line.startswith("## ") and not fenced:
            section = line[3:].strip()
            sections[section] = []
        else:
            sections[section].append(line)
    if fenced:
        raise InvalidRunbookError(f"{name}: a code block is not closed")
    return {heading: "\n".join(body) for heading, body in sections.items()}


def _needs(name: str, text: str) -> dict[str, str]:
    match = re.search(r"^Needs:(.*)$", text, re.M)
    if not match:
        raise InvalidRunbookError(
            f"{name}: there is no `Needs:` line below the title; list the variables, e.g. `Needs: CLUSTER`"
        )
    needs = {}
    for part in re.split(r",\s*(?![^(]*\))", match[1].strip()):
        word = re.fullmatch(r"([A-Z][A-Z_]*)(?:\s*\((.*)\))?", part.strip())
        if not word:
            raise InvalidRunbookError(
                f"{name}: {part.strip()!r} is not a valid variable; write `HOST (the dead host's name)`"
            )
        needs[word[1]] = word[2] or ""
    return needs


def _blocks(name: str, text: str) -> Iterator[Block]:
    prose: list[str] = []
    lines = iter(text.splitlines())
    for line in lines:
        if not line.startswith("```"):
            prose.append(line.strip())
            continue
        words = line[3:].split()
        body = list(itertools.takewhile(lambda inside: not inside.startswith("```"), lines))
        if words[:1] == ["sh"]:
            yield _block(name, words[1:], "\n".join(body), _last_paragraph(prose))
        prose = []


def _block(name: str, words: list[str], commands: str, prose: str) -> Block:
    try:
        purpose = Purpose(words[0]) if words else Purpose.DO
        timeout = int(words[1]) if len(words) > 1 else GATE_TIMEOUT
    except ValueError:
        raise InvalidRunbookError(
            f"{name}: unknown block type `sh {' '.join(words)}`; expected one of {', '.join(Purpose)} after `sh`,"
            " and optionally a timeout in seconds"
        ) from None
    return Block(purpose, commands, prose, timeout if purpose is Purpose.GATE else 0)


def _last_paragraph(lines: list[str]) -> str:
    paragraphs = re.split(r"\n\s*\n", "\n".join(lines).strip())
    return re.sub(r"^\d+\.\s+", "", " ".join(paragraphs[-1].split()))
