"""
Generate the references in `provisioner/README.md` and `inventory/README.md` from the commands and fields.

`python -m tests.docs.reference` writes them, and test_reference.py checks that they are current.
"""

import json
import pathlib
from collections import Counter
from collections.abc import Iterator, Mapping

import click

from inventory.fields import CLUSTER, Field
from provisioner.cli import provision

ROOT = pathlib.Path(__file__).parents[2]
BEGIN, END = "<!-- reference: made by tests/docs/reference.py -->", "<!-- end of the reference -->"
COMMON = 5
"""An option shared by at least this many commands is documented only once."""


def with_reference(page: str, reference: str) -> str:
    """Return the page with the reference inserted between its two markers."""
    before, _, rest = page.partition(BEGIN)
    _, _, after = rest.partition(END)
    return f"{before}{BEGIN}\n\n{reference}\n\n{END}{after}"


def _row(*cells: str) -> str:
    return f"| {' | '.join(cell.replace('|', chr(92) + '|') for cell in cells)} |"


# --- commands ----------------------------------------------------------------------------------------------


def _commands(group: click.Group, path: str) -> Iterator[tuple[str, click.Command]]:
    for name, command in sorted(group.commands.items()):
        if isinstance(command, click.Group):
            yield from _commands(command, f"{path} {name}")
        else:
            yield f"{path} {name}", command


def _options(command: click.Command) -> Iterator[tuple[str, str]]:
    """Yield each option's syntax and help text."""
    context = click.Context(command)
    for parameter in command.params:
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context)):
            yield record


def _usage(path: str, command: click.Command) -> str:
    context = click.Context(command)
    words = [one.make_metavar(context) for one in command.params if isinstance(one, click.Argument)]
    return " ".join([path, *words])


def _paragraphs(text: str) -> str:
    """Format help text with one paragraph per line."""
    return "\n\n".join(" ".join(part.split()) for part in (text or "").replace("\b", "").strip().split("\n\n"))


def commands_reference() -> str:
    found = dict(_commands(provision, "provision"))
    first: dict[int, str] = {}
    for path, command in sorted(found.items(), key=lambda item: "federation" in item[0]):
        first.setdefault(id(command), path)
    own = {path: command for path, command in found.items() if first[id(command)] == path}
    counted = Counter(option for command in own.values() for option in set(_options(command)))
    common = sorted(option for option, count in counted.items() if count >= COMMON)

    lines = ["Options that many commands have:", "", "| | |", "|---|---|"]
    lines += [_row(f"`{typed}`", meaning) for typed, meaning in common]
    for path, command in own.items():
        options = list(_options(command))
        lines += ["", f"### `{_usage(path, command)}`", "", _paragraphs(command.help or "")]
        lines += [""] if options else []
        lines += [f"- `{typed}`: {meaning}" for typed, meaning in options if (typed, meaning) not in common]
        if also := [f"`{typed.split()[0].rstrip(',')}`" for typed, meaning in options if (typed, meaning) in common]:
            lines.append(f"- also {', '.join(also)}")
    same = [f"`{path}`" for path, command in found.items() if first[id(command)] != path]
    lines += ["", "### The same for a federation's hosts", "", f"{', '.join(same)}."]
    return "\n".join(lines)


# --- fields ------------------------------------------------------------------------------------------------


def _limits(field: Field) -> str:
    if field.choices:
        return f"one of {', '.join(f'`{choice}`' for choice in field.choices)}"
    if field.words:
        return field.words
    if field.minimum is not None or field.maximum is not None:
        return f"{field.minimum} to {field.maximum}"
    return ""


def _sections(fields: Mapping[str, Field], path: str) -> Iterator[tuple[str, Mapping[str, Field]]]:
    yield path, fields
    for name, field in fields.items():
        if field.section is not None:
            yield from _sections(field.section, f"{path}.{name}" if path else name)


def _default(field: Field) -> str:
    if field.required:
        return "required"
    return "" if field.default in (None, "") else f"`{json.dumps(field.default).strip(chr(34))}`"


def fields_reference() -> str:
    places: dict[int, list[str]] = {}
    sections: dict[int, Mapping[str, Field]] = {}
    for path, fields in _sections(CLUSTER, ""):
        places.setdefault(id(fields), []).append(f"`{path}`" if path else "At the top")
        sections[id(fields)] = fields
    lines: list[str] = []
    for key, fields in sections.items():
        lines += ["", f"### {', '.join(sorted(places[key], key=len))}", ""]
        lines += ["| field | kind | default | meaning |", "|---|---|---|---|"]
        for name, field in fields.items():
            kind = ", ".join(part for part in (field.kind, _limits(field)) if part)
            lines.append(_row(f"`{name}`", kind, _default(field), field.meaning))
    return "\n".join(lines).strip()


PAGES = {"provisioner/README.md": commands_reference, "inventory/README.md": fields_reference}


def main() -> None:
    for name, reference in PAGES.items():
        page = ROOT / name
        page.write_text(with_reference(page.read_text(), reference()))


if __name__ == "__main__":
    main()
