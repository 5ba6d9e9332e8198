"""
A pytest plugin that records which pages and test modules the tests use.

Run it as `pytest -p tests.groups.opened_pages --opened-pages=FILE`.

It sees pytest's own process and its workers, but not the programs that a test starts. A test that gives a page to
another program must therefore read or copy the page itself, as `tests.packages.cloned` does.
"""

import os
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.groups.group import ROOT
from tests.groups.source import PAGE_SUFFIXES, is_page, is_test_module

_opened: set[Path] = set()


def _note_page(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "open" and not isinstance(arguments[0], int):
        path = os.fsdecode(arguments[0])
        if path.endswith((*PAGE_SUFFIXES, ".py")):
            _opened.add(Path(path).resolve())


sys.addaudithook(_note_page)  # not in a hook of pytest, because a conftest.py may read a page before that runs


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--opened-pages", type=Path, help="the file to which the names of the pages are appended")


def pytest_sessionfinish(session: pytest.Session) -> None:
    files = [vars(module).get("__file__") for module in list(sys.modules.values()) if hasattr(module, "__dict__")]
    imported = {Path(file).resolve() for file in files if isinstance(file, str)}  # from bytecode, none was opened
    root = ROOT.resolve()
    names = [str(path.relative_to(root)) for path in _opened | imported if path.is_relative_to(root)]
    with session.config.getoption("--opened-pages").open("a") as file:
        file.write("".join(f"{name}\n" for name in names if is_page(name) or is_test_module(name)))
