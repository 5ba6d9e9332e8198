"""Split annotation values into text and nginx variables, written as `$name` or `${name}`."""

import re
from dataclasses import dataclass

NAMES = frozenset(
    {
        "args", "best_http_host", "escaped_request_uri", "host", "is_args", "pass_access_scheme", "query_string",
        "remote_addr", "binary_remote_addr", "request_method", "request_uri", "scheme", "uri",
    }
)  # fmt: skip
FAMILIES = ("arg_", "cookie_", "http_")
"""Prefixes of variables that name a query parameter, a cookie or a header."""
MAX_VARIABLES = 32
_VARIABLE = re.compile(r"\$(?:\{([A-Za-z0-9_]{1,128})\}|([A-Za-z0-9_]+))")


@dataclass(frozen=True, slots=True)
class Variable:
    name: str


def parts_of(template: str) -> list[str | Variable]:
    """Return the text and the variables in order. Raises ValueError for an unsupported variable."""
    if template.count("$") > MAX_VARIABLES:
        raise ValueError(f"has more than {MAX_VARIABLES} variables")
    parts: list[str | Variable] = []
    end = 0
    for match in _VARIABLE.finditer(template):
        name = match[1] or match[2]
        if name not in NAMES and (not name.startswith(FAMILIES) or name in FAMILIES):
            raise ValueError(f"the variable ${name} is not supported")
        parts += [template[end : match.start()], Variable(name)]
        end = match.end()
    return [part for part in (*parts, template[end:]) if part]


def checked(template: str) -> str:
    """Return the template if it is not empty and all its variables are supported. Raises ValueError."""
    if not parts_of(template):
        raise ValueError("must not be empty")
    return template
