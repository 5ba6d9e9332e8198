"""
A click group that imports each command on first use.

`--help` and mistyped commands then do not import the SSH, HTTP or DNS libraries, and command modules can still use
top-level imports. Used by `provision` and `federate`; requires the `operator` extra.
"""

import importlib
from collections.abc import Iterator, Mapping, MutableMapping
from typing import Any, NamedTuple

import click


class LazyCommand(NamedTuple):
    """The import path of a command and its summary in the group's `--help`."""

    where: str
    """`package.module:name`."""
    help: str = ""
    section: str = ""
    """The heading under which `--help` lists it. Without one, it is a hidden alias."""


class _Commands(MutableMapping[str, click.Command]):
    """A mapping of a group's commands. Listing the names imports nothing."""

    def __init__(self, lazy: Mapping[str, LazyCommand], imported: Mapping[str, click.Command]) -> None:
        self._lazy = lazy
        self._imported = dict(imported)

    def __getitem__(self, name: str) -> click.Command:
        if name not in self._imported:
            module, _, attribute = self._lazy[name].where.partition(":")
            command = getattr(importlib.import_module(module), attribute)
            assert isinstance(command, click.Command)  # noqa: S101 - a test checks the table
            self._imported[name] = command
        return self._imported[name]

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._imported[name] = command

    def __delitem__(self, name: str) -> None:
        del self._imported[name]

    def __iter__(self) -> Iterator[str]:
        return iter({**self._imported, **self._lazy})

    def __len__(self) -> int:
        return len({*self._imported, *self._lazy})


class LazyGroup(click.Group):
    """A `click.Group` with the additional argument `lazy`."""

    def __init__(self, *args: Any, lazy: Mapping[str, LazyCommand], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.lazy = lazy
        self.commands = _Commands(lazy, self.commands)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, using the summaries in `lazy` so that no command is imported."""
        width = max(len(name) for name, command in self.lazy.items() if command.section)
        for section in dict.fromkeys(command.section for command in self.lazy.values() if command.section):
            rows = [(name.ljust(width), row.help) for name, row in self.lazy.items() if row.section == section]
            with formatter.section(section):
                formatter.write_dl(rows)
