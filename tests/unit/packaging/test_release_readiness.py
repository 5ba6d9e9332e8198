"""A release is built only from a clean commit that has upgrade notes, and whose version names no other commit."""

import pytest

from tests.distribution.readiness import head_commit, release_problems, upgrade_notes
from tests.packages import call

CHANGELOG = (
    "# Upgrade notes\n\n## 1.3.0 (unreleased)\n\nLater.\n\n## 1.2.1\n\n## 1.2.0\n\n### Action required\n\nNone.\n"
)


def git(root, *arguments):
    call("git", "-c", "user.name=Example", "-c", "user.email=test@example.com", *arguments, cwd=root)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    (tmp_path / "CHANGELOG.md").write_text(CHANGELOG)
    (tmp_path / ".gitignore").write_text("dist/\n")
    git(tmp_path, "init")
    git(tmp_path, "add", "--all")
    git(tmp_path, "commit", "--message=First")
    return tmp_path


def test_clean_commit_with_notes_is_ready_despite_ignored_files(checkout):
    (checkout / "dist").mkdir()
    (checkout / "dist" / "earlier.whl").touch()

    assert release_problems(checkout, "1.2.0") == []


@pytest.mark.parametrize("name", [".gitignore", "untracked.py"])
def test_uncommitted_file_is_named(checkout, name):
    (checkout / name).write_text("changed\n")

    [problem] = release_problems(checkout, "1.2.0")

    assert problem.startswith("The work tree has changes")
    assert problem.endswith(name)


@pytest.mark.parametrize("version", ["1.2", "1.2.1", "1.3.0", "2.0.0"])
def test_version_without_final_notes_is_refused(checkout, version):
    [problem] = release_problems(checkout, version)

    assert problem.startswith(f"CHANGELOG.md has no upgrade notes for {version}.")


def test_notes_include_their_subsections():
    assert upgrade_notes(CHANGELOG + "\n## 1.1.0\n\nEarlier.\n", "1.2.0") == "### Action required\n\nNone."


@pytest.mark.parametrize("options", [(), ("--annotate", "--message=Release")], ids=["lightweight", "annotated"])
def test_tag_must_point_to_the_commit(checkout, options):
    tagged = head_commit(checkout)
    git(checkout, "tag", *options, "v1.2.0")
    assert release_problems(checkout, "1.2.0") == []

    git(checkout, "commit", "--allow-empty", "--message=Second")

    [problem] = release_problems(checkout, "1.2.0")
    assert problem.startswith(f"The tag v1.2.0 points to another commit, {tagged[:12]}.")


def test_directory_without_git_is_refused(tmp_path):
    [problem] = release_problems(tmp_path, "1.2.0")

    assert "is not a git checkout" in problem
