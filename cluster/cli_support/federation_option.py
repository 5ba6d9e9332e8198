"""`--federation NAME`, which selects a federation in `provision` and in `federate`."""

from collections.abc import Sequence

import click

OPTION = "--federation"


def split_federation(arguments: Sequence[str]) -> tuple[str, list[str]]:
    """Return the option's value, or an empty string, and the other arguments. Raises UsageError."""
    name, rest, words = "", [], iter(arguments)
    for word in words:
        option, has_value, value = word.partition("=")
        if word == "--":
            rest += [word, *words]
        elif option != OPTION:
            rest.append(word)
        elif not (name := value if has_value else next(words, "")) or name.startswith("-"):
            raise click.UsageError(f"{OPTION} needs the name of a federation")
    return name, rest
