"""Parsing, validating and executing runbooks."""

import io
import os
import pathlib
import subprocess
import sys

import pytest

from provisioner.errors import InventoryError, ProvisionError
from provisioner.progress import PlainProgress
from provisioner.runbooks import execute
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
It must not exist yet.

```sh probe
test ! -e $PLACE/$NAME || { echo "$NAME is there" >&2; exit 3; }
```

1. Make it
   again.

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


def test_runbook_is_parsed() -> None:
    parsed = page()
    assert parsed.title == "A file is gone"
    assert parsed.needs == {"PLACE": "the folder, with or without a slash", "NAME": ""}
    assert [block.purpose for block in parsed.mitigation] == [Purpose.PROBE, Purpose.ROLLBACK, Purpose.DO, Purpose.GATE]
    assert parsed.mitigation[1].about == "Make it again."
    assert parsed.mitigation[3].timeout == 1
    assert parsed.rehearsed_by == ("tests/unit/provisioner/test_runbooks.py::test_nothing",)


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("# A file is gone", "A file is gone", "not a title"),
        ("Needs: PLACE (the folder, with or without a slash), NAME\n", "", "no `Needs:` line"),
        ("NAME\n", "name\n", "'name' is not a valid variable"),
        ("It was there.", "", "there is no text under ## Meaning"),
        ("## Impact", "## Effect", "there is no text under ## Impact"),
        ("```sh gate 1", "```sh gates 1", "unknown block type"),
        ("```sh\necho", "```text\necho", "has no commands"),
        ("$PLACE/$NAME || {", "$PLACE/$FILE || {", "$FILE, which is not listed under `Needs:`"),
        ("`tests/unit/provisioner/test_runbooks.py::test_nothing`", "none", "no test is named"),
        ("grep -q $WORD $PLACE/$NAME\n```", "grep -q $WORD $PLACE/$NAME", "is not closed"),
    ],
)
def test_invalid_runbooks_are_rejected(before: str, after: str, said: str) -> None:
    assert before in PAGE
    with pytest.raises(InvalidRunbookError) as caught:
        page(PAGE.replace(before, after))
    assert said in str(caught.value)


async def test_mitigation_is_executed_in_order(tmp_path: pathlib.Path) -> None:
    out = io.StringIO()
    await execute_runbook(page(), {"PLACE": str(tmp_path), "NAME": "file"}, PlainProgress(out))
    assert (tmp_path / "file").read_text() == "new\n"
    assert "Make it again" not in out.getvalue()  # the rollback's title; no rollback was needed
    assert "Readers see it" in out.getvalue()


async def test_failing_gate_triggers_the_rollback(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(execute, "POLL_INTERVAL", 0.2)
    with pytest.raises(ProvisionError, match="its gate did not pass within 1 s"):
        await execute_runbook(page(word="old"), {"PLACE": str(tmp_path), "NAME": "file"}, PlainProgress(io.StringIO()))
    assert not (tmp_path / "file").exists()


async def test_failing_probe_aborts_before_any_change(tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").write_text("old")
    with pytest.raises(InventoryError, match="does not apply: file is there"):
        await execute_runbook(page(), {"PLACE": str(tmp_path), "NAME": "file"}, PlainProgress(io.StringIO()))
    assert (tmp_path / "file").read_text() == "old"


async def test_missing_program_is_not_mistaken_for_a_failed_probe(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    needs = {"PLACE": str(tmp_path), "NAME": "file"}
    for program, message in (
        ("kubectl get", "cannot run runbook gone: kubectl not found"),
        ("no-such-program", "its probe cannot run"),
    ):
        asking = page(PAGE.replace("test ! -e $PLACE/$NAME", f"{program} $NAME").replace("exit 3", "exit 127"))
        monkeypatch.setenv("PATH", "/nowhere" if "kubectl" in program else os.environ["PATH"])
        with pytest.raises(ProvisionError, match=message) as caught:
            await execute_runbook(asking, needs, PlainProgress(io.StringIO()))
        assert "does not apply" not in str(caught.value)
        monkeypatch.undo()
    assert os.listdir(tmp_path) == []


def test_runbooks_call_the_provision_that_runs_them(tmp_path: pathlib.Path) -> None:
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


async def test_commands_use_the_given_directory_and_their_output_is_shown(tmp_path: pathlib.Path) -> None:
    own, location, out = tmp_path / "a place", tmp_path / "there", io.StringIO()
    own.mkdir()
    location.mkdir()
    (own / "provision").write_text("#!/bin/sh\necho '  12.3 s  it is made'; echo new > $PLACE/$NAME\n")
    (own / "provision").chmod(0o755)
    asking = page(PAGE.replace("echo new > $PLACE/$NAME", "provision it"))

    await execute_runbook(asking, {"PLACE": str(location), "NAME": "file"}, PlainProgress(out), programs=str(own))

    assert " s  it is made\n" in out.getvalue()
    assert "12.3" not in out.getvalue()


def test_step_title_is_its_first_sentence() -> None:
    about = "Put a new host in its place. (Of hosts that exist already, list the new one in the inventory and give it.)"
    assert execute._title(Block(Purpose.DO, "true", about)) == "Put a new host in its place"
    assert execute._title(Block(Purpose.DO, "true", "word " * 40)).endswith("word …")


@pytest.mark.parametrize(
    ("variables", "said"),
    [
        ({"NAME": "x"}, "needs PLACE: PLACE: the folder, with or without a slash"),
        ({"NAME": "x", "PLACE": "/", "HOST": "y"}, "has no variable HOST"),
    ],
)
async def test_variables_must_match_the_runbook(variables: dict[str, str], said: str) -> None:
    with pytest.raises(InventoryError, match=said):
        await execute_runbook(page(), variables, PlainProgress(io.StringIO()))


async def test_values_are_not_executed_as_commands(tmp_path: pathlib.Path) -> None:
    await execute_runbook(page(), {"PLACE": str(tmp_path), "NAME": "a;touch${IFS}b"}, PlainProgress(io.StringIO()))
    assert os.listdir(tmp_path) == ["a;touch${IFS}b"]


@pytest.mark.parametrize("name", runbook_names())
def test_every_bundled_runbook_is_valid_and_its_tests_exist(name: str) -> None:
    parsed = runbook(name)
    for test in parsed.rehearsed_by:
        path, _, function = test.partition("::")
        assert (ROOT / path).exists(), f"{name} is rehearsed by {path}, which does not exist"
        assert not function or f"def {function}(" in (ROOT / path).read_text(), f"{path} has no {function}"
        assert f'"{name}"' in (ROOT / path).read_text(), f"{path} does not carry {name} out"


def test_runbook_directory_and_unknown_name() -> None:
    assert FOLDER.name == "runbooks"
    with pytest.raises(InventoryError, match="there is no runbook nonsense"):
        runbook("nonsense")


def test_runbook_is_found_by_its_former_name() -> None:
    assert runbook("replace_first_master") == runbook("replace_master")
    assert "replace_first_master" not in runbook_names()


STAND_INS = """
call() {
  test "$1" != kubeconfig || return 0
  echo "$*" >> "$FOLDER/calls"
  test "$(wc -l < "$FOLDER/calls")" -ne "$FAILING" || return 4
  case "$*" in
    "get OBJECT "*"--cluster SOURCE") return 2 ;;
    *managedcertificate* | *renewal-time* | *nodes.total*) echo exists ;;
  esac
}
provision() { call "$@"; }; federate() { call "$@"; }; kubectl() { call "$@"; }; tar() { call "$@"; }
"""
"""Answer as after a successful mitigation. The call with the number $FAILING cannot reach its server."""


@pytest.mark.parametrize("name", runbook_names())
def test_no_gate_passes_if_one_of_its_commands_gets_no_answer(name: str, tmp_path: pathlib.Path) -> None:
    page, calls = runbook(name), tmp_path / "calls"
    (tmp_path / "secrets.txt").write_text("shop tls certificate source\n")

    def passes(gate: Block, failing: int) -> bool:
        calls.write_text("")
        variables = {**os.environ, **{each: each for each in page.needs}, "FOLDER": tmp_path, "FAILING": str(failing)}
        argv = ["bash", "-euo", "pipefail", "-c", STAND_INS + gate.commands]
        return subprocess.run(argv, env=variables, capture_output=True, check=False).returncode == 0

    for gate in (block for block in page.mitigation if block.purpose is Purpose.GATE):
        assert passes(gate, 0), gate.commands
        commands = calls.read_text().splitlines()
        assert [command for number, command in enumerate(commands, 1) if passes(gate, number)] == []
