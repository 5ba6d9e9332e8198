"""Reads the API token of a DNS provider."""

import re
from pathlib import Path

from cluster import text_file
from federation.dns.providers.provider import ProviderError


def read_token(path: Path) -> str:
    """Raises ProviderError, which never quotes the file."""
    try:
        token = text_file.read(path).strip()
    except OSError as error:
        raise ProviderError(f"cannot read the API token in {path}: {error.strerror}") from None
    except ValueError:
        token = ""
    if not re.fullmatch(r"[A-Za-z0-9._~+/-]+=*", token):
        raise ProviderError(f"{path} must contain the API token and nothing else")
    return token
