"""The default pull policy of an image reference. Only the `latest` tag is assumed to change."""

import re

_TAG = re.compile(r":(?P<tag>[\w][\w.-]{0,127})$")


def pull_policy_for(image: str) -> str:
    """Return `Always` for an explicit or implied `latest` tag, otherwise (even if invalid) `IfNotPresent`."""
    return "Always" if _tag_of(image) == "latest" else "IfNotPresent"


def _tag_of(image: str) -> str:
    name, _, digest = image.partition("@")
    if not name or name != name.strip() or "//" in name:
        return ""
    path = name.rpartition("/")[2]
    if ":" in path:
        match = _TAG.search(path)
        return match["tag"] if match else ""
    return "" if digest or name != name.lower() else "latest"
