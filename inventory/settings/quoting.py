"""Quote the operator's text for configuration files. No result contains a line break."""

import json
import re

_PLAIN = re.compile(r"[-A-Za-z0-9_=.,:/@+*]+")
_SYSTEMD_ESCAPES = {
    **{code: f"\\x{code:02x}" for code in (*range(0x20), 0x7F)},
    **{ord(letter): f"\\{letter}" for letter in '"\\'},
    **{ord(letter): letter * 2 for letter in "%$"},
}


def systemd_word(text: str) -> str:
    """Return one argument for `ExecStart=`, in which systemd expands neither variables nor specifiers."""
    return text if _PLAIN.fullmatch(text) else f'"{text.translate(_SYSTEMD_ESCAPES)}"'


def toml_string(text: str) -> str:
    """Return a TOML basic string. Unlike JSON, TOML has no surrogate pairs."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
