"""The Hanse version, from the installed package or from the release on a host."""

import importlib.metadata
import json
from pathlib import Path


def hanse_version() -> str:
    """Return the version, such as 0.1.0, or an empty string if it is unknown, as in a copied source tree."""
    try:
        return importlib.metadata.version("hanse")
    except importlib.metadata.PackageNotFoundError:
        pass
    try:  # RELEASE/site-packages/cluster/version.py
        return str(json.loads((Path(__file__).parents[2] / "release.json").read_bytes())["version"])
    except (OSError, ValueError, KeyError, TypeError):
        return ""
