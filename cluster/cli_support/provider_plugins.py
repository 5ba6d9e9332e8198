"""Find the machine providers that other packages install, without importing them."""

from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from importlib import metadata

GROUP = "hanse.providers"


def installed_plugins() -> "metadata.EntryPoints":
    """Read the metadata of every installed package, which is too slow to do for each command."""
    from importlib import metadata

    return metadata.entry_points(group=GROUP)


class ProviderChoice(click.Choice[str]):
    """One of the built-in providers, or the name of an installed plug-in."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        plugins = [] if value in self.choices else sorted(installed_plugins().names)
        return click.Choice([*self.choices, *plugins]).convert(value, param, ctx)
