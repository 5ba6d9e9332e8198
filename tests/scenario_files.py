"""Load scenario files with libyaml. Speed matters, because every test process loads all of them during collection."""

from pathlib import Path
from typing import Any

import yaml

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def read_yaml(path: Path) -> Any:
    """Return the file's single document."""
    return yaml.load(path.read_text(), Loader=_LOADER)
