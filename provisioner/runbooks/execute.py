"""
Execute a runbook's mitigation: its probes, then its commands and gates in order, and a rollback on failure.

Commands run in bash on the operator's machine. Their output is displayed but not interpreted.
"""

import asyncio
import contextlib
import os
import re
import shutil
import signal
import textwrap
from collections.abc import Callable, Mapping, Sequence

from cluster.waiting import Wait
from provisioner.errors import InventoryError, ProvisionError
from provisioner.progress import Progress
from provisioner.runbooks.page import Block, Purpose, Runbook
from provisioner.transports.base import CommandResult

POLL_INTERVAL = 1.0  # seconds between checks of a gate
_PROGRAMS = ("provision", "federate", "kubectl")
"""Programs that runbooks call and that may not be installed."""
_CANNOT_RUN = (126, 127)  # bash: not executable, or not found
_SECONDS = re.compile(r"^ *\d+\.\d s  ")  # the timestamp on `provision` output, which would be duplicated
_LONGEST_LINE = 1 << 24  # bytes


async def execute_runbook(
    runbook: Runbook, variables: Mapping[str, str], progress: Progress, *, programs: str = ""
) -> None:
    """
    Execute a runbook.

    Args:
        runbook: The runbook.
        variables: The values of its variables.
        progress: Receives each step and the commands' output.
        programs: A directory to prepend to the commands' PATH.

    Raises:
        InventoryError: A variable is missing or unknown, or the runbook does not apply.
        ProvisionError: A program is missing, or a command or gate failed. The runbook's rollback has been run.
    """
    environment = _environment(runbook, variables)
    if programs:
        environment["PATH"] = os.pathsep.join(filter(None, (programs, environment.get("PATH") or os.defpath)))
    _require_programs(runbook, environment)
    with progress.phase("Check that the runbook applies"):
        for block in runbook.mitigation:
            if block.purpose is Purpose.PROBE:
                await _probe(runbook, block, environment)
    rollback: Block | None = None
    for block in runbook.mitigation:
        if block.purpose is Purpose.ROLLBACK:
            rollback = block
        elif block.purpose is not Purpose.PROBE:
            with progress.phase(_title(block)):
                try:
                    await _perform(runbook, block, environment, progress)
                except ProvisionError:
                    if rollback is not None:
                        await _roll_back(rollback, environment, progress)
                    raise


def _environment(runbook: Runbook, variables: Mapping[str, str]) -> dict[str, str]:
    if missing := [name for name in runbook.needs if not variables.get(name)]:
        reported = "; ".join(f"{name}: {runbook.needs[name]}" for name in missing if runbook.needs[name])
        raise InventoryError(
            f"runbook {runbook.name} needs {', '.join(missing)}",
            why=reported or "its commands use them",
            next_step=f"Set them, e.g. --set {missing[0]}=VALUE.",
        )
    if unknown := [name for name in variables if name not in runbook.needs]:
        raise InventoryError(
            f"runbook {runbook.name} has no variable {', '.join(unknown)}",
            why=f"it needs {', '.join(runbook.needs)}",
            next_step="Remove it.",
        )
    return {**os.environ, **variables}


def _require_programs(runbook: Runbook, environment: Mapping[str, str]) -> None:
    """Check for the programs up front. A shell continues if one is missing in a pipe, which would mislead a probe."""
    commands = "\n".join(block.commands for block in runbook.mitigation)
    called = [name for name in _PROGRAMS if re.search(rf"(?<![\w./-]){name} ", commands)]
    if missing := [name for name in called if shutil.which(name, path=environment.get("PATH")) is None]:
        raise ProvisionError(
            f"cannot run runbook {runbook.name}",
            why=f"{' and '.join(missing)} not found",
            next_step="Nothing was done. Install the missing program or add its directory to PATH, then run again.",
        )


async def _probe(runbook: Runbook, block: Block, environment: Mapping[str, str]) -> None:
    result = await _run(block, environment)
    if result.exit_code in _CANNOT_RUN:
        raise ProvisionError(
            f"runbook {runbook.name}: its probe cannot run",
            why=_last_line(result) or "a program is missing",
            next_step="Nothing was done. Install the missing program or add its directory to PATH, then run again.",
        )
    if result.exit_code:
        raise InventoryError(
            f"runbook {runbook.name} does not apply",
            why=_last_line(result) or f"a probe exited with {result.exit_code}",
            next_step="Nothing was done. `provision runbook show` shows the other runbooks.",
        )


async def _perform(runbook: Runbook, block: Block, environment: Mapping[str, str], progress: Progress) -> None:
    def on_line(line: str) -> None:
        if message := _SECONDS.sub("", line).strip():
            progress.line(message)

    wait = Wait(block.timeout, POLL_INTERVAL)
    # A gate's output matters only if it finally fails.
    while (result := await _run(block, environment, None if block.purpose is Purpose.GATE else on_line)).exit_code:
        if block.purpose is Purpose.GATE and await wait.pause():
            continue
        kind = f"its gate did not pass within {block.timeout} s" if block.timeout else "a command failed"
        raise ProvisionError(
            f"runbook {runbook.name}: {kind}",
            why=_last_line(result) or f"exit code {result.exit_code}",
            next_step=f"Read the runbook (`provision runbook show {runbook.name}`); it stopped at: {_title(block)}.",
        )


async def _roll_back(block: Block, environment: Mapping[str, str], progress: Progress) -> None:
    with progress.phase(f"Roll back: {_title(block)}"):
        result = await _run(block, environment)
        if result.exit_code:
            progress.line(f"rolling back failed: {_last_line(result)}")


async def _run(
    block: Block, environment: Mapping[str, str], on_line: Callable[[str], None] | None = None
) -> CommandResult:
    """Run a block, passing each output line to `on_line`. Its stderr is interleaved with its stdout."""
    argv: Sequence[str] = ["bash", "-euo", "pipefail", "-c", block.commands]
    process = await asyncio.create_subprocess_exec(
        *argv,
        env=dict(environment),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
        limit=_LONGEST_LINE,
    )
    assert process.stdout is not None  # noqa: S101 - stdout is a pipe
    output = b""
    try:
        async for line in process.stdout:
            output += line
            if on_line is not None:
                on_line(line.decode(errors="replace"))
        exit_code = await process.wait()
    except asyncio.CancelledError:
        with contextlib.suppress(ProcessLookupError):  # it has just ended
            os.killpg(process.pid, signal.SIGTERM)
        await process.wait()
        raise
    return CommandResult(exit_code, output.decode(errors="replace"), "")


def _title(block: Block) -> str:
    """Return the first sentence of the text before the block."""
    first = block.commands.strip().splitlines()[0] if block.commands.strip() else ""
    sentence = re.split(r"(?<=[.:]) (?=[A-Z(])", block.about, maxsplit=1)[0].rstrip(".:")
    return textwrap.shorten(sentence or first, 100, placeholder=" …")


def _last_line(result: CommandResult) -> str:
    lines = [line.strip() for line in result.stdout.splitlines() if line.strip()]
    return lines[-1][:300] if lines else ""
