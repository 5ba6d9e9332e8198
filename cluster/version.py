"""
The version of Hanse, and the oldest one that it works with.

The Python packages, the host releases and every stored file take the version from here.
"""

import re

VERSION = "0.7.0"
PREVIOUS = "0.6.0"
"""The oldest release whose hosts, members and agents this one works with. Older ones must be upgraded first."""
VERSION_FIELD, NODE_ANNOTATION = "hanseVersion", "hanse.io/version"
"""Where programs report their version: an API server in its page /version, and a kubelet on its Node."""


def version_numbers(version: str) -> tuple[int, ...]:
    """Return the major, minor and patch number, for comparisons. They are empty if the version is not known."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])


def is_too_old(version: str) -> bool:
    """Return whether a host, a member or an agent with this version must be upgraded before Hanse works with it."""
    return version_numbers(version) < version_numbers(PREVIOUS)
