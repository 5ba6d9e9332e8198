"""Redact secrets from text before it leaves a host or this machine. Pure."""

import re
from collections.abc import Iterable

from cluster.machinery.objects import Object

MARK = "<redacted>"
_SHORTEST = 8
"""Shorter values are too common to redact."""

_PATTERNS = (
    re.compile(r"-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----.*?-----END [A-Z0-9 ]*PRIVATE KEY-----", re.S),
    # A partial key in a truncated log.
    re.compile(r"-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----[A-Za-z0-9+/=\s]*"),
    re.compile(r"\beyJ[\w-]{10,}\.[\w-]{10,}\.[\w-]*"),  # a JWT
    re.compile(r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b"),  # a bootstrap token
)
_VALUES = re.compile(
    r"(?i)((?:authorization|bearer|password|passwd|secret|token|api[-_]?key|secret[-_]?(?:access[-_]?)?key|x-amz-signature|"
    r"client-key-data|private[-_]?key)"
    r"[\"']?\s*[:=]\s*(?:basic |bearer )?)([\"']?)([^\s\"',;}]{4,})"
)
_IN_URL = re.compile(r"(://[^/\s:@]*:)[^/\s@]+(?=@)|([?&][pu]=)[^&\s\"']+")
"""Matches a password in a URL's user info, or credentials in the query as InfluxDB 1.x uses them."""
_BEARER = re.compile(r"(?i)\b(bearer|basic)\s+([A-Za-z0-9._~+/=-]{8,})")
_WITH_PASSWORDS = ("env", "args", "command", "httpHeaders", "managedFields")
_PLATFORM_ANNOTATION = re.compile(r"(?!kubectl\.)([\w.-]+\.)?(kubernetes|k8s|hanse)\.io/")


def without_user_values(obj: Object) -> Object:
    """
    Return an API object without the fields in which users write passwords.

    No pattern finds one in `redis-server --requirepass WORD`. The annotation of `kubectl apply` repeats those fields.
    """

    def cleaned(field: str, value: object) -> object:
        if isinstance(value, list):
            return [cleaned("", each) for each in value]
        if not isinstance(value, dict):
            return value
        if field == "annotations":
            return {name: text if _PLATFORM_ANNOTATION.match(name) else MARK for name, text in value.items()}
        return {name: cleaned(name, each) for name, each in value.items() if name not in _WITH_PASSWORDS}

    return {name: cleaned(name, value) for name, value in obj.items()}


def redacted(text: str, secrets: Iterable[str] = ()) -> str:
    """
    Redact anything that resembles a secret, and the values in `secrets`.

    Names of files and objects are kept, because they are not confidential.
    """
    for secret in secrets:
        if len(secret) >= _SHORTEST:
            text = text.replace(secret, MARK)
    for pattern in _PATTERNS:
        text = pattern.sub(MARK, text)
    text = _IN_URL.sub(rf"\1\2{MARK}", text)
    text = _BEARER.sub(rf"\1 {MARK}", text)
    return _VALUES.sub(_keep_paths, text)


def _keep_paths(match: "re.Match[str]") -> str:
    value = match[3]
    # Keep paths, and plain words that are part of a sentence: "*v1.Secret: secrets is forbidden".
    if value.startswith(("/", MARK)) or (not match[2] and value.isalpha() and value.islower()):
        return match[0]
    return f"{match[1]}{match[2]}{MARK}"
