"""Regular expressions for the values that several inventory fields accept."""

from collections.abc import Mapping
from typing import Any, Final

from inventory import meanings

LABEL_PATTERN: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
"""DNS label (RFC 1123)."""

DNS_NAME_PATTERN: Final = r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?"

_GROUP: Final = r"[0-9a-f]{1,4}"
_GROUPS: Final = rf"({_GROUP}(:{_GROUP})*)?"
_BRACKETED_IPV6: Final = rf"\[({_GROUP}(:{_GROUP}){{7}}|(?!(:*{_GROUP}\b){{8}}){_GROUPS}::{_GROUPS})\]"

ENDPOINT: Final = rf"([a-z0-9]([-a-z0-9.]*[a-z0-9])?|{_BRACKETED_IPV6})(:[0-9]{{1,5}})?"
"""HOST or HOST:PORT."""

FILE_NAME: Final[Mapping[str, Any]] = {"pattern": r".+", "pattern_help": "a file name", "meaning": meanings.file_name}
HTTP_URL: Final[Mapping[str, Any]] = {
    "pattern": rf"https?://{ENDPOINT}(/[-A-Za-z0-9._/]*)?",
    "pattern_help": "an http or https URL without a password",
    "meaning": meanings.url,
}
ISSUER_URL: Final[Mapping[str, Any]] = {
    "pattern": rf"https://{ENDPOINT}(/[-A-Za-z0-9._~/]*)?",
    "pattern_help": "an https URL without a query",
}
HOST_PATH: Final[Mapping[str, Any]] = {
    "pattern": r"(/(?!\.\.?(/|$))[-A-Za-z0-9_.@+]+)+",
    "pattern_help": "a plain absolute path",
}
