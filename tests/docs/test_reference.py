"""The generated references match the code."""

import pytest

from tests.docs.reference import BEGIN, END, PAGES, ROOT, with_reference


@pytest.mark.parametrize("name", PAGES)
def test_reference_matches_the_code(name: str) -> None:
    page = (ROOT / name).read_text()
    assert page.count(BEGIN) == page.count(END) == 1
    assert page == with_reference(page, PAGES[name]()), "run `python -m tests.docs.reference`"
