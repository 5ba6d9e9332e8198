"""The generated references match the code."""

import pytest

from tests.docs.reference import BEGIN, END, PAGES, ROOT, declared_metrics, schema_items, with_reference


@pytest.mark.parametrize("name", PAGES)
def test_reference_matches_the_code(name: str) -> None:
    page = (ROOT / name).read_text()
    assert page.count(BEGIN) == page.count(END) == 1
    assert page == with_reference(page, PAGES[name]()), "run `python -m tests.docs.reference`"


def test_an_object_that_occurs_twice_is_listed_once() -> None:
    target = {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}}}
    spec = {"properties": {"first": target, "others": {"type": "array", "items": target}}}

    assert list(schema_items(spec, "spec", {})) == [
        "- `first`",
        "  - `name` (string; required)",
        "- `others` (list): Has the fields of `spec.first`.",
    ]


def test_only_metrics_with_names_of_hanse_are_listed() -> None:
    source = 'A = Gauge("hanse_a", "Size.", ("kind",))\nB = Counter("kubelet_b", "Starts.")\nwords = Counter(text)'

    assert list(declared_metrics(source)) == ["- `hanse_a` (gauge by `kind`): Size."]
