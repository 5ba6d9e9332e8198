"""Reads the receivers from their Secret. No error or representation contains a URL. Pure."""

import base64
from dataclasses import dataclass, field
from enum import StrEnum

from yarl import URL

from cluster.machinery.objects import Object

NAME = "hanse-notifications"
"""Of the Secret, and of the ConfigMap with the incidents."""
_AUTHORITIES = "ca.crt"


class Channel(StrEnum):
    WEBHOOK = "webhook"
    ALERTMANAGER = "alertmanager"
    APPRISE = "apprise"
    HEARTBEAT = "heartbeat"


@dataclass(frozen=True, slots=True)
class Receiver:
    name: str
    """Its key in the Secret."""
    channel: Channel | None
    url: str = field(repr=False)
    authorities: str = field(default="", repr=False)
    error: str = ""
    """Why it cannot be used."""


def receivers_in(secret: Object) -> list[Receiver]:
    values = {key: base64.b64decode(value or "") for key, value in (secret.get("data") or {}).items()}
    authorities = values.pop(_AUTHORITIES, b"").decode(errors="replace")
    return [_receiver(key, values[key].decode(errors="replace").strip(), authorities) for key in sorted(values)]


def _receiver(name: str, url: str, authorities: str) -> Receiver:
    prefix = name.partition(".")[0]
    if prefix not in list(Channel):
        return Receiver(name, None, "", error=f"the key must be {', '.join(Channel)}, or one of these with .NAME")
    channel = Channel(prefix)
    if len(url.split()) != 1:
        return Receiver(name, channel, "", error="the value must be one URL, without spaces")
    if channel is not Channel.APPRISE and not _is_http(url):
        return Receiver(name, channel, "", error="the value must be an http:// or https:// URL")
    return Receiver(name, channel, url, authorities)


def _is_http(text: str) -> bool:
    try:
        url = URL(text)
        return url.scheme in ("http", "https") and bool(url.host) and bool(url.port)
    except ValueError:
        return False
