"""The JavaScript linter finds planted mistakes."""

from pathlib import Path

from tests.lint_javascript import lint


def test_a_misspelled_name_is_reported_and_a_browser_global_is_not(tmp_path: Path) -> None:
    script = tmp_path / "page.js"
    script.write_text("document.title = 'a';\ndocumnet.title = 'b';\n")

    assert lint([script]) == [f"{script}:2: documnet is not defined (no-undef)"]


def test_a_syntax_error_is_reported(tmp_path: Path) -> None:
    script = tmp_path / "page.js"
    script.write_text("function (")

    assert [problem for problem in lint([script]) if "page.js" in problem]
