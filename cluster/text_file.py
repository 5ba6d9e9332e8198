"""
Decode user-supplied text files as editors and spreadsheets save them.

UTF-8 is supported, as are UTF-16 and UTF-32 with a byte-order mark, with any line endings. Other encodings are not
guessed. All readers of tokens, policies, configuration, inventories and keys use this module.
"""

import codecs
import os
import re
from pathlib import Path

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # before UTF-16, whose mark is a prefix of this one
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_LINE_END = re.compile(r"\r\n?")
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")


class TextError(ValueError):
    """The data is not valid text. The message gives the problem and the fix, and reveals at most one byte."""

    def __init__(self, line: int, why: str) -> None:
        super().__init__(f"line {line}: {why}")
        self.line = line
        self.why = why


def decode(data: bytes) -> str:
    """Return the text without a byte-order mark and with LF line endings. Raises TextError."""
    mark, encoding = next((known for known in _MARKS if data.startswith(known[0])), (b"", "utf-8"))
    body = data[len(mark) :]
    try:
        text = body.decode(encoding)
    except UnicodeDecodeError as error:
        line = _LINE_END.sub("\n", body[: error.start].decode(encoding, "replace")).count("\n") + 1
        if mark[:1] in (b"\xff", b"\xfe", b"\0"):
            detail = f"the file is {encoding[:6].upper()} and ends in the middle of a character; save it again"
        else:
            detail = f"byte 0x{body[error.start]:02x} is not valid UTF-8; save the file as UTF-8"
        raise TextError(line, detail) from None
    text = _LINE_END.sub("\n", text)
    if match := _CONTROL.search(text):
        detail = f"control character 0x{ord(match[0]):02x}; delete it"
        if match[0] == "\0":
            detail = "there is a zero byte, as in UTF-16 without a byte-order mark; save the file as UTF-8"
        raise TextError(text.count("\n", 0, match.start()) + 1, detail)
    return text


def line_suffix(error: ValueError) -> str:
    """Return `, line 7` if the error has a line number, for messages that must not quote the line's content."""
    match = re.search(r"\bline (\d+)", str(error))
    return f", line {match[1]}" if match else ""


def read(path: str | os.PathLike[str]) -> str:
    """Read and decode a file. Raises OSError, or ValueError with the file name and line."""
    try:
        return decode(Path(path).read_bytes())
    except TextError as error:
        raise ValueError(f"{os.fspath(path)}, {error}") from None
