"""CAs are identified only by their pins, not by their subject names."""

import datetime as dt

import pytest

from cluster.pki.authority import PkiError, make_authority
from cluster.pki.pinning import check_pin, pinned, pins_of

NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
TRUSTED, OTHER = (make_authority("kubernetes", now=NOW).certificate_pem for _ in range(2))


def test_only_pinned_certificates_of_bundle_are_trusted() -> None:
    [pin] = pins_of(TRUSTED)
    assert pinned(OTHER + TRUSTED, [pin]) == TRUSTED
    with pytest.raises(PkiError, match="none of the presented CAs matches a pin"):
        pinned(OTHER, [pin])
    with pytest.raises(PkiError, match="none of the presented CAs"):
        pinned(TRUSTED, [])
    with pytest.raises(PkiError, match="not valid PEM"):
        pinned(b"<html>", [pin])


def test_a_pin_is_a_sha256_in_hexadecimal() -> None:
    [pin] = pins_of(TRUSTED)
    assert check_pin(f" {pin.upper()}\n") == pin
    for wrong in ("", "sha256:", "sha1:" + "0" * 64, "sha256:" + "0" * 63, "sha256:" + "g" * 64):
        with pytest.raises(PkiError, match="not a valid CA pin"):
            check_pin(wrong)
