"""Runbooks: pages that are whole, and that are carried out as they say."""

import io
import os
import pathlib
import subprocess
import sys

import pytest

from provisioner.errors import InventoryError, ProvisionError
from provisioner.progress import PlainProgress
from provisioner.runbooks import execute_runbook as carrying
from provisioner.runbooks.execute import execute_runbook
from provisioner.runbooks.library import FOLDER, runbook, runbook_names
from provisioner.runbooks.page import Block, InvalidRunbookError, Purpose, Runbook, read_page

ROOT = pathlib.Path(__file__).parents[3]
PAGE = """# A file is gone

Needs: PLACE (the folder, with or without a slash), NAME

## Meaning
It was there.

## Impact
Readers fail.

## Diagnosis
```sh
ls $PLACE
```

## Mitigation
Nobody else may have made it.

```sh probe
test ! -e $PLACE/$NAME || { echo "$NAME is there" >&2; exit 3; }
```

1. Make it
   anew.

```sh rollback
rm $PLACE/$NAME
```
```sh
echo new > $PLACE/$NAME
```

2. Readers see it.

```sh gate 1
grep -q $WORD $PLACE/$NAME
```

## Rehearsed by
`tests/unit/provisioner/test_runbooks.py::test_nothing`
"""


def page(text: str = PAGE, word: str = "new") -> Runbook:
    return read_page("gone", text.replace("$WORD", word))


def test_a_page_is_read_whole() -> None:
    found = page()
    assert found.title == "A file is gone"
    assert found.needs == {"PLACE": "the folder, with or without a slash", "NAME": ""}
    assert [block.purpose for block in found.mitigation] == [Purpose.PROBE, Purpose.ROLLBACK, Purpose.DO, Purpose.GATE]
    assert found.mitigation[1].about == "Make it anew."
    assert found.mitigation[3].patience == 1
    assert found.rehearsed_by == ("tests/unit/provisioner/test_runbooks.py::test_nothing",)


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("# A file is gone", "A file is gone", "no title"),
        ("Needs: PLACE (the folder, with or without a slash), NAME\n", "", "no line `Needs:`"),
        ("NAME\n", "name\n", "'name' is no variable"),
        ("It was there.", "", "nothing stands under ## Meaning"),
        ("## Impact", "## Effect", "nothing stands under ## Impact"),
        ("```sh gate 1", "```sh gates 1", "is of no known purpose"),
        ("```sh\necho", "```text\necho", "does nothing"),
        ("$PLACE/$NAME || {", "$PLACE/$FILE || {", "$FILE, which its line `Needs:` does not name"),
        ("`tests/unit/provisioner/test_runbooks.py::test_nothing`", "nobody", "no test is named"),
        ("grep -q $WORD $PLACE/$NAME\n```", "grep -q $WORD $PLACE/$NAME", "does not end"),
    ],
)
def test_pages_that_are_no_runbooks_are_refused(before: str, after: str, said: str) -> None:
    assert before in PAGE
    with pytest.raises(InvalidRunbookError) as caught:
        page(PAGE.replace(before, after))
    assert said in str(caught.value)


async def test_a_mitigation_is_carried_out_in_order(tmp_path: pathlib.Path) -> None:
    out = io.StringIO()
    await execute_runbook(page(), {"PLACE": str(tmp_path), "NAME": "file"}, PlainProgress(out))
    assert (tmp_path / "file").read_text() == "new\n"
    assert "Make it anew" not in out.getvalue()  # that was the rollback's, which nobody needed
    assert "Readers see it" in out.getvalue()


async def test_a_gate_that_does_not_hold_rolls_back(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(carrying, "POLL_INTERVAL", 0.2)
    with pytest.raises(ProvisionError, match="its gate does not hold after 1 s"):
        await execute_runbook(page(word="old"), {"PLACE": str(tmp_path), "NAME": "file"}, PlainProgress(io.StringIO()))
    assert not (tmp_path / "file").exists()


async def test_a_probe_that_says_no_ends_it_before_the_first_change(tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").write_text("old")
    with pytest.raises(InventoryError, match="is not about this: file is there"):
        await execute_runbook(page(), {"PLACE": str(tmp_path), "NAME": "file"}, PlainProgress(io.StringIO()))
    assert (tmp_path / "file").read_text() == "old"


async def test_a_program_that_is_missing_is_no_answer(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    needs = {"PLACE": str(tmp_path), "NAME": "file"}
    for program, said in (
        ("kubectl get", "cannot be carried out: kubectl not found"),
        ("no-such-program", "its probe cannot run"),
    ):
        asking = page(PAGE.replace("test ! -e $PLACE/$NAME", f"{program} $NAME").replace("exit 3", "exit 127"))
        monkeypatch.setenv("PATH", "/nowhere" if "kubectl" in program else os.environ["PATH"])
        with pytest.raises(ProvisionError, match=said) as caught:
            await execute_runbook(asking, needs, PlainProgress(io.StringIO()))
        assert "not about this" not in str(caught.value)
        monkeypatch.undo()
    assert os.listdir(tmp_path) == []


def test_pages_find_the_provision_that_carries_them_out(tmp_path: pathlib.Path) -> None:
    own = tmp_path / "a place"
    own.mkdir()
    (own / "provision").write_text(f'#!/bin/sh\nexec {sys.executable} -m provisioner "$@"\n')
    (own / "provision").chmod(0o755)
    started = (
        "import sys; sys.argv[0] = sys.argv.pop(1); from provisioner.cli.runbook import _own_folder as f; print(f())"
    )
    for program in (str(own / "provision"), "./a place/provision"):
        done = subprocess.run(
            [sys.executable, "-c", started, program], cwd=tmp_path, capture_output=True, text=True, check=True,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
        )  # fmt: skip
        assert done.stdout.strip() == str(own)


async def test_commands_find_programs_in_the_folder_given_and_are_heard(tmp_path: pathlib.Path) -> None:
    own, place, out = tmp_path / "a place", tmp_path / "there", io.StringIO()
    own.mkdir()
    place.mkdir()
    (own / "provision").write_text("#!/bin/sh\necho '  12.3 s  it is made'; echo new > $PLACE/$NAME\n")
    (own / "provision").chmod(0o755)
    asking = page(PAGE.replace("echo new > $PLACE/$NAME", "provision it"))

    await execute_runbook(asking, {"PLACE": str(place), "NAME": "file"}, PlainProgress(out), programs=str(own))

    assert " s  it is made\n" in out.getvalue()
    assert "12.3" not in out.getvalue()


def test_a_step_is_called_by_its_first_sentence() -> None:
    about = "Put a new host in its place. (Of hosts that exist already, list the new one in the inventory and give it.)"
    assert carrying._title(Block(Purpose.DO, "true", about)) == "Put a new host in its place"
    assert carrying._title(Block(Purpose.DO, "true", "word " * 40)).endswith("word …")


@pytest.mark.parametrize(
    ("variables", "said"),
    [
        ({"NAME": "x"}, "needs PLACE: PLACE: the folder, with or without a slash"),
        ({"NAME": "x", "PLACE": "/", "HOST": "y"}, "does not know HOST"),
    ],
)
async def test_variables_have_to_be_those_of_the_page(variables: dict[str, str], said: str) -> None:
    with pytest.raises(InventoryError, match=said):
        await execute_runbook(page(), variables, PlainProgress(io.StringIO()))


async def test_a_value_is_no_command(tmp_path: pathlib.Path) -> None:
    await execute_runbook(page(), {"PLACE": str(tmp_path), "NAME": "a;touch${IFS}b"}, PlainProgress(io.StringIO()))
    assert os.listdir(tmp_path) == ["a;touch${IFS}b"]


@pytest.mark.parametrize("name", runbook_names())
def test_every_page_of_ours_is_a_runbook_and_its_tests_exist(name: str) -> None:
    found = runbook(name)
    for test in found.rehearsed_by:
        path, _, function = test.partition("::")
        assert (ROOT / path).exists(), f"{name} is rehearsed by {path}, which does not exist"
        assert not function or f"def {function}(" in (ROOT / path).read_text(), f"{path} has no {function}"
        assert f'"{name}"' in (ROOT / path).read_text(), f"{path} does not carry {name} out"


def test_pages_lie_in_their_folder() -> None:
    assert FOLDER.name == "runbooks"
    with pytest.raises(InventoryError, match="there is no runbook nonsense"):
        runbook("nonsense")


def test_a_page_is_found_by_its_old_name() -> None:
    assert runbook("replace_first_master") == runbook("replace_master")
    assert "replace_first_master" not in runbook_names()
