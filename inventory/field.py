"""The description of one inventory field."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal


@dataclass(frozen=True, kw_only=True, slots=True)
class Field:
    """One key of a section."""

    kind: str
    """
    One of string, integer, boolean, address, words (list of strings), labels (string map), section, sections (list of
    sections), addresses, networks. The last two take one value, or one per IP family separated by a comma.
    Also text (a string that may have line breaks), values (names mapped to strings, numbers or booleans) and map (names
    mapped to sections). For values and map, `choices` and `pattern` apply to the names.
    """
    description: str
    default: Any = None
    """None if the field has no default or is required."""
    required: bool = False
    choices: tuple[str, ...] = ()
    """Allowed values of a string, or of each list item."""
    pattern: str = ""
    pattern_help: str = ""
    """A readable explanation of `pattern`."""
    minimum: int | None = None
    maximum: int | None = None
    section: "Mapping[str, Field] | None" = None
    """The keys of a section, or of each section in a list."""
    switch: bool = False
    """Whether a section also accepts `true` (enabled with defaults) and `false` (disabled)."""
    shorthand: str = ""
    """The key of a section that a plain string stands for."""
    hidden: Literal["", "value", "url"] = ""
    """What `provision inventory` hides: the whole value, or the credentials in a URL."""
