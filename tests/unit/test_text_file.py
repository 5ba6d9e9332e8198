"""User files decode to the same text in all common encodings, and errors include the line number."""

import codecs
import pathlib

import pytest

from cluster import text_file

TEXT = "token,ärger\n\nuid: \u2028 one\n"
CRLF, CR = TEXT.replace("\n", "\r\n"), TEXT.replace("\n", "\r")


@pytest.mark.parametrize("ends", [TEXT, CRLF, CR], ids=["LF", "CRLF", "CR"])
@pytest.mark.parametrize(
    ("mark", "encoding"),
    [
        (b"", "utf-8"),
        (codecs.BOM_UTF8, "utf-8"),
        (codecs.BOM_UTF16_LE, "utf-16-le"),
        (codecs.BOM_UTF16_BE, "utf-16-be"),
        (codecs.BOM_UTF32_LE, "utf-32-le"),
        (codecs.BOM_UTF32_BE, "utf-32-be"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_common_encodings_and_line_endings_decode_equally(ends: str, mark: bytes, encoding: str) -> None:
    assert text_file.decode(mark + ends.encode(encoding)) == TEXT


@pytest.mark.parametrize(
    ("data", "said"),
    [
        ("a\r\nb\nGrüße".encode("latin-1"), r"line 3: byte 0xfc is not valid UTF-8; save the file as UTF-8"),
        ("name: a\n".encode("utf-16-le"), r"line 1: there is a zero byte, as in UTF-16 without .*; save .* as UTF-8"),
        (codecs.BOM_UTF16_LE + "a\nbc".encode("utf-16-le")[:-1], r"line 2: the file is UTF-16 and ends in the middle"),
        (b"a\rb\x1a", r"line 2: control character 0x1a; delete it"),
    ],
    ids=["code page", "no mark", "cut short", "control character"],
)
def test_invalid_text_error_has_file_and_line(data: bytes, said: str, tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").write_bytes(data)

    with pytest.raises(ValueError, match=f"^{tmp_path}/file, {said}"):
        text_file.read(tmp_path / "file")
