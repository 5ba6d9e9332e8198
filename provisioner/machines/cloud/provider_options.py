"""The settings that only one provider has: `--provider-option KEY=VALUE`. Pure."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from inventory.errors import did_you_mean
from provisioner.errors import InventoryError


@dataclass(frozen=True, slots=True)
class ProviderOption:
    """One key. Its value is recorded and printed, so credentials belong in the environment instead."""

    expected: str
    """Describes the value in errors, e.g. "the name of a bridge"."""
    pattern: str = r".+"
    default: str = ""
    is_mutable: bool = False
    """Whether an existing cluster may get another value."""


def check_options(provider: str, known: Mapping[str, ProviderOption], given: Mapping[str, str]) -> None:
    """Raise InventoryError for an unknown key or an invalid value."""
    for key, value in given.items():
        if key not in known:
            raise InventoryError(
                f"provider {provider} has no option {key}",
                why=f"its options are {', '.join(known)}{did_you_mean(key, list(known))}" if known else "it has none",
                next_step="Correct or remove the provider option.",
            )
        if not value.isprintable() or not re.fullmatch(known[key].pattern, value, re.ASCII):
            raise invalid_option(key, f"expected {known[key].expected}")


def invalid_option(key: str, why: str) -> InventoryError:
    return InventoryError(f"the provider option {key} is not valid", why=why, next_step="Correct it, then run again.")


def with_defaults(known: Mapping[str, ProviderOption], given: Mapping[str, str]) -> dict[str, str]:
    return {**{key: option.default for key, option in known.items() if option.default}, **given}


def changed_options(
    known: Mapping[str, ProviderOption], current: Mapping[str, str], given: Mapping[str, str]
) -> dict[str, str]:
    """Return an existing cluster's options with the given ones applied. Raises InventoryError."""
    for key, value in given.items():
        if value != current.get(key) and not known[key].is_mutable:
            raise InventoryError(
                f"the provider option {key} cannot be changed after creation",
                why=f"it is {current.get(key, 'not set')}",
                next_step="Remove the option, or choose another name.",
            )
    return {**current, **given}
