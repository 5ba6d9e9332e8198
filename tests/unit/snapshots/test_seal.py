"""Snapshot encryption: the public key cannot decrypt, and modification and truncation are detected."""

import pathlib
import random

import pytest

from cluster.snapshots.seal import PIECE, SealError, SnapshotLabel, label_of, make_key, opened, public_key, sealed
from cluster.stored_formats import NewerFormatError

KEY = bytes(range(32))
LABEL = SnapshotLabel("dev", 100, 7, "2026-03-01T12:00:00+00:00")


def noise(size: int) -> bytes:
    """Return incompressible bytes, so that the file has predictable chunks."""
    return random.Random(size).randbytes(size)


def write(path: pathlib.Path, content: bytes, step: int = 70_000) -> bytes:
    pieces = [content[at : at + step] for at in range(0, len(content), step)]
    path.write_bytes(b"".join(sealed(pieces, public_key(KEY), LABEL)))
    return path.read_bytes()


@pytest.mark.parametrize("size", [0, 1, PIECE - 1, PIECE, PIECE + 1, 3 * PIECE + 17])
def test_encryption_round_trip(tmp_path: pathlib.Path, size: int) -> None:
    content = noise(size)
    written = write(tmp_path / "a", content)
    assert size < 16 or content[:1000] not in written
    assert b"".join(opened(tmp_path / "a", KEY)) == content


def test_compressible_data_is_small_and_decrypted_in_chunks(tmp_path: pathlib.Path) -> None:
    content = b'{"kind":"Pod","metadata":{}}' * 300_000
    written = write(tmp_path / "a", content)
    portions = list(opened(tmp_path / "a", KEY))
    assert len(written) < len(content) / 50
    assert b"".join(portions) == content
    assert max(map(len, portions)) <= PIECE


def test_public_key_cannot_decrypt(tmp_path: pathlib.Path) -> None:
    write(tmp_path / "a", b"secret")
    with pytest.raises(SealError, match="another key"):
        list(opened(tmp_path / "a", public_key(KEY)))
    assert len({make_key() for _ in range(3)}) == 3


def test_label_is_readable(tmp_path: pathlib.Path) -> None:
    write(tmp_path / "a", noise(PIECE + 9))
    assert label_of(tmp_path / "a", KEY) == LABEL


def test_another_key_cannot_decrypt(tmp_path: pathlib.Path) -> None:
    write(tmp_path / "a", b"secret")
    with pytest.raises(SealError, match="another key"):
        list(opened(tmp_path / "a", bytes(32)))


def test_any_modified_byte_is_detected(tmp_path: pathlib.Path) -> None:
    whole = write(tmp_path / "a", noise(PIECE + 500))
    for at in [*range(0, 70, 6), len(whole) // 2, len(whole) - 600, len(whole) - 1]:
        changed = bytearray(whole)
        changed[at] ^= 1
        (tmp_path / "b").write_bytes(changed)
        with pytest.raises(SealError):
            list(opened(tmp_path / "b", KEY))


def test_truncation_is_detected(tmp_path: pathlib.Path) -> None:
    whole = write(tmp_path / "a", noise(2 * PIECE + 500))
    first_piece = 17 + 32 + 4 + PIECE + 16
    for length in [0, 10, 25, 49, 51, 400, first_piece, first_piece + 2, len(whole) - 1]:
        (tmp_path / "b").write_bytes(whole[:length])
        with pytest.raises(SealError):
            list(opened(tmp_path / "b", KEY))
    (tmp_path / "b").write_bytes(whole + b"more")
    with pytest.raises(SealError):
        list(opened(tmp_path / "b", KEY))


def test_newer_format_error_names_the_required_version(tmp_path: pathlib.Path) -> None:
    (tmp_path / "new").write_bytes(b"HANSE-SNAPSHOT-4 0.9.1\n" + bytes(100))
    with pytest.raises(
        NewerFormatError, match=r"newer version of Hanse wrote new: .*format 4.* Use Hanse 0\.9\.1 or newer"
    ):
        label_of(tmp_path / "new", KEY)


def test_old_format_is_distinguished_from_an_unrelated_file(tmp_path: pathlib.Path) -> None:
    (tmp_path / "old").write_bytes(b"HANSE-SNAPSHOT-2\n" + bytes(100))
    (tmp_path / "strange").write_bytes(b"SQLite format 3\0" + bytes(100))
    with pytest.raises(SealError, match="old uses a pre-release format"):
        label_of(tmp_path / "old", KEY)
    with pytest.raises(SealError, match="strange is not an encrypted Hanse snapshot"):
        label_of(tmp_path / "strange", KEY)
