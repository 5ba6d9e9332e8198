"""Every module-level regular expression of the apiserver's packages runs in linear time on repetitive text."""

import importlib
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cpu_time import grows_linearly

ROOT = Path(__file__).parents[4]
PACKAGES = ("cluster/apiserver", "cluster/api", "cluster/machinery", "cluster/store", "federation/apiserver")
_DEFINITION = re.compile(r"^(\w+) = re\.compile\(", re.MULTILINE)
_REPEATED = (" ", "a", "r", "0", "-", ":", "/", "a.", "a-", "0.", "0s", '\\"', "\\'", "{", "\r\n", "-----BEGIN A-----")
_PREFIXES = ("", "a:", '"', "[", "1.0.0-", "GET /", '[?(@.a=="', "\r\ncontent-length:")


def _patterns() -> Iterator[tuple[str, str, bool]]:
    """Yield the module, the name, and whether the pattern is used to search instead of being anchored."""
    for path in sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text()
        for name in _DEFINITION.findall(source):
            searches = re.search(rf"\b{name}\.(search|sub|split|findall|finditer)\(", source) is not None
            yield ".".join(path.relative_to(ROOT).with_suffix("").parts), name, searches


@pytest.mark.parametrize(("module", "name", "searches"), list(_patterns()))
def test_pattern_runs_in_linear_time(module: str, name: str, searches: bool) -> None:
    pattern: re.Pattern[Any] = getattr(importlib.import_module(module), name)
    scan: Callable[[Any], object] = pattern.findall if searches else pattern.fullmatch

    def prepare(size: int) -> Callable[[], object]:
        texts = [prefix + unit * (size // len(unit)) + "\0" for prefix in _PREFIXES for unit in _REPEATED]
        inputs = [text.encode() if isinstance(pattern.pattern, bytes) else text for text in texts]
        return lambda: [scan(text) for text in inputs]

    assert grows_linearly(prepare, 256)
