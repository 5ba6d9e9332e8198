"""
Run a command through a login shell, and tell its output from what the login prints.

sshd passes every command to the user's shell, which need not be a POSIX shell. Its startup files, ~/.ssh/rc, PAM, sudo
and logout handlers can all print to the same streams. Ansible's connection plugin uses this module too.
"""

import re
import secrets
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field

# The marks contain a control character that only printf produces, so a login that echoes the command prints none.
# With a terminal, both streams are one. The marks of the error output are outermost, so they are dropped with the rest.
_START = r'printf "\001%s(\n" "$0" >&2; printf "\001%s[\n" "$0"; '
_STREAM = r'"$@"; code=$?; printf "\001%s]%03d" "$0" $code; '
_COLLECT = (
    r'out=$("$@"; code=$?; printf .; exit $code); code=$?; printf "\001%s[\n%s\001%s]%03d" "$0" "${out%.}" "$0" $code; '
)
_END = r'printf "\001%s)" "$0" >&2; exit $code'
_DECODE = '/bin/sh -c \'eval "$(printf %b "$0")"\''
_SPECIAL_IN_QUOTES = re.compile(rb"[^ -~]|['\\!]")
"""The bytes that sh, csh or fish do not all take literally between single quotes."""
_MARK_OR_COLOR = re.compile(r"\x01[0-9a-f]+(?:[()\[]|\]\d{3})|\x1b\[[0-9;?]*[A-Za-z]")
_SHOWN_LENGTH = 400  # characters


def command_line(argv: Sequence[str]) -> str:
    """Return a command that runs `argv` and means the same in the shells of the sh and csh families and in fish."""
    script = f"exec {shlex.join(argv)}".encode(errors="surrogateescape")
    escaped = _SPECIAL_IN_QUOTES.sub(lambda match: b"\\0%03o" % match[0][0], script)
    return f"{_DECODE} '{escaped.decode()}'"


@dataclass(frozen=True, slots=True)
class Marks:
    """The marks that a command prints before and after its output. They are random, so no output contains them."""

    token: str = field(default_factory=lambda: secrets.token_hex(8))

    def around(self, argv: Sequence[str], *, collect: bool = False) -> list[str]:
        """
        Return a command that runs `argv` between the marks, and exits with its code.

        With `collect`, the output is printed at the end, in one piece and after a second start mark. Processes that the
        login left in the background then cannot write into it.
        """
        return ["/bin/sh", "-c", _START + (_COLLECT if collect else _STREAM) + _END, self.token, *argv]

    @property
    def start(self) -> re.Pattern[bytes]:
        return self._pattern(rb"\[\r?\n")

    @property
    def end(self) -> re.Pattern[bytes]:
        """Its group is the exit code."""
        return self._pattern(rb"\](\d{3})")

    @property
    def error_start(self) -> re.Pattern[bytes]:
        return self._pattern(rb"\(\r?\n")

    @property
    def error_end(self) -> re.Pattern[bytes]:
        return self._pattern(rb"\)")

    def output(self, stdout: bytes) -> bytes:
        """Return the command's part of the output. Without marks, that is all of it."""
        return self.end.split(self.start.split(stdout)[-1])[0]

    def error_output(self, stderr: bytes) -> bytes:
        """Like `output`, for the error output."""
        return self.error_end.split(self.error_start.split(stderr)[-1])[0]

    def _pattern(self, rest: bytes) -> re.Pattern[bytes]:
        return re.compile(b"\x01" + self.token.encode() + rest)


def shown(*printed: bytes) -> str:
    """Return the end of what a host printed on each stream, as one line without control characters."""
    texts = (_MARK_OR_COLOR.sub("", data.decode(errors="replace")) for data in printed)
    lines = (" ".join("".join(c if c.isprintable() else " " for c in text).split()) for text in texts)
    return " ".join(f"…{line[-_SHOWN_LENGTH:]}" if len(line) > _SHOWN_LENGTH else line for line in lines if line)
