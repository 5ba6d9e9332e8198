"""Decode base64 that contains line breaks: the `base64` tool wraps at 76 characters, and Go's decoder accepts that."""

import base64


def from_base64(text: str) -> bytes:
    """Decode base64, ignoring whitespace. Raises ValueError for invalid input."""
    return base64.b64decode("".join(text.split()), validate=True)
