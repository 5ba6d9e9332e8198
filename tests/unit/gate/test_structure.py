"""`make lint` rejects imports from test modules."""

import re

import pytest

from tests.groups.group import ROOT
from tests.groups.source import MODELS, is_test_module
from tests.structure import imports_from_test_modules


@pytest.mark.parametrize(
    ("source", "is_rejected"),
    [
        ("from tests.unit.test_pods import pod", True),
        ("from tests.unit import test_pods as pods", True),
        ("import tests.unit.test_pods", True),
        ("def later():\n    from tests.unit.test_pods import pod", True),
        ("from tests.unit.pods import pod", False),
        ("from aiohttp.test_utils import TestServer", False),
    ],
)
def test_only_imports_from_test_modules_are_rejected(source, is_rejected, tmp_path):
    folder = tmp_path / "tests" / "unit"
    folder.mkdir(parents=True)
    (folder / "pods.py").touch()
    (folder / "test_pods.py").touch()
    (folder / "test_nodes.py").write_text(source)

    problems = [message.partition(";")[0] for message in imports_from_test_modules(tmp_path)]

    assert problems == ["tests/unit/test_nodes.py imports the test module tests.unit.test_pods"] * is_rejected


def test_only_tests_import_the_models_for_generated_histories():
    """A program that a test starts must not, because a change of a model would then leave that group's pass valid."""
    packages = "|".join(folder.strip("/").replace("/", r"\.") for folder in MODELS)
    files = (str(path.relative_to(ROOT)) for path in (ROOT / "tests").rglob("*.py"))
    others = (name for name in files if not is_test_module(name))

    assert [name for name in others if re.search(rf"(from|import) ({packages})\b", (ROOT / name).read_text())] == []
