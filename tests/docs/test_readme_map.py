"""Every path and symbol in the READMEs' code maps exists."""

import ast
import pathlib
import re

import pytest

ROOT = pathlib.Path(__file__).parents[2]
READMES = [ROOT / "README.md", *sorted(ROOT.glob("*/README.md"))]
TEXTS = {str(path.relative_to(ROOT)): path.read_text() for path in READMES}
PACKAGES = "inventory|provisioner|playbooks|cluster|federation|tests"
SYMBOLS = sorted(
    {(name, *found) for name, text in TEXTS.items() for found in re.findall(r"`([\w/]+\.py)::(\w+)`", text)}
)
FILES = sorted(
    {(name, path) for name, text in TEXTS.items() for path in re.findall(rf"`((?:{PACKAGES})/[\w./*-]*)`", text)}
)


def test_code_maps_list_paths_and_symbols() -> None:
    assert len(SYMBOLS) >= 3
    assert len(FILES) >= 10


@pytest.mark.parametrize(("readme", "path", "symbol"), SYMBOLS)
def test_symbol_exists(readme: str, path: str, symbol: str) -> None:
    tree = ast.parse((ROOT / path).read_text())
    defined = {
        node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
    }
    assert symbol in defined, f"{readme} points to {path}::{symbol}; {path} defines {sorted(defined)}"


@pytest.mark.parametrize(("readme", "path"), FILES)
def test_path_exists(readme: str, path: str) -> None:
    assert list(ROOT.glob(path.rstrip("/"))), f"{readme} names {path}, which does not exist"
