"""
Read the users of basic authentication and bound the cost of their password hashes.

HAProxy computes a hash in the thread that serves other requests, and aborts if that takes more than a few seconds.
"""

import re
from collections.abc import Mapping

MAX_USERS = 1000
MAX_BCRYPT_COST = 12
MAX_ROUNDS = 500_000
_MAX_LENGTH = 256
_TAIL = r"[./A-Za-z0-9$+]*"
_BCRYPT = re.compile(rf"\$2[aby]\$([0-9]{{2}})\${_TAIL}")
_SHA_CRYPT = re.compile(rf"\$[56]\$(?:rounds=([0-9]{{1,9}})\$)?{_TAIL}")
_YESCRYPT = re.compile(rf"\$y\$j9T\${_TAIL}")
"""Only the default parameters of yescrypt, because others can require any amount of memory."""
_CHEAP = re.compile(rf"\$1\${_TAIL}|[./A-Za-z0-9]{{13}}")
"""MD5-crypt and DES."""


def milliseconds_to_check(hashed: str) -> int:
    """Estimate the time to check a password. Raises ValueError, whose message never contains the hash."""
    if match := _BCRYPT.fullmatch(hashed):
        if int(match[1]) > MAX_BCRYPT_COST:
            raise ValueError(f"has the bcrypt cost {int(match[1])}; the limit is {MAX_BCRYPT_COST}")
        return max(1, (1 << int(match[1])) // 16)
    if match := _SHA_CRYPT.fullmatch(hashed):
        rounds = int(match[1] or 5000)
        if rounds > MAX_ROUNDS:
            raise ValueError(f"has {rounds} rounds; the limit is {MAX_ROUNDS}")
        return 1 + rounds // 2000
    if _YESCRYPT.fullmatch(hashed):
        return 30
    if _CHEAP.fullmatch(hashed):
        return 1
    kind = "the unsupported APR1 hash" if hashed.startswith("$apr1$") else "an unsupported hash"
    raise ValueError(f"uses {kind}; create it with `htpasswd -B`")


def users_in(data: Mapping[str, bytes], *, is_map: bool) -> tuple[tuple[str, str], ...]:
    """Return the names and hashes in a Secret: its keys and values, or its htpasswd file. Raises ValueError."""
    if is_map:
        users = [(name, hashed.decode(errors="replace").strip()) for name, hashed in sorted(data.items())]
    else:
        file = data.get("auth") or data.get("htpasswd", b"")  # the keys of ingress-nginx and of F5's controller
        lines = (line.strip() for line in file.decode(errors="replace").split("\n"))
        fields = (line.split(":", 2) for line in lines if ":" in line and not line.startswith("#"))
        users = [(parts[0], parts[1]) for parts in fields]
    if len(users) > MAX_USERS:
        raise ValueError(f"the Secret lists {len(users)} users; the limit is {MAX_USERS}")
    for name, hashed in users:
        if not name or not name.isprintable() or max(len(name), len(hashed)) > _MAX_LENGTH:
            raise ValueError(f"user names and hashes must be printable and have 1 to {_MAX_LENGTH} characters")
        try:
            milliseconds_to_check(hashed)
        except ValueError as why:
            raise ValueError(f"the password of {name} {why}") from None
    return tuple(users)
