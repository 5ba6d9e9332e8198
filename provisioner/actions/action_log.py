"""Helpers for commands that execute plans: the admin API client and action logging."""

import asyncio
from collections.abc import Mapping

from cluster.client.rest import ApiClient
from cluster.stored_formats import LEDGER, header_line
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import EntryCallback, Step, execute_plan
from provisioner.execution.ledger import HOST_LEDGER, Entry, Ledger, line_of
from provisioner.run import Run
from provisioner.state import ClusterHome

_APPEND = """
mkdir -p "$(dirname "$1")"; IFS= read -r line
[ -s "$1" ] || printf '%s\\n' "$2" >> "$1"
tail -n 5 "$1" 2>/dev/null | grep -qxFe "$line" || printf '%s\\n' "$line" >> "$1"
"""


def admin_client(run: Run) -> ApiClient:
    return ApiClient.from_kubeconfig(str(run.home.path / "admin.conf"), user_agent="provision")


def save_state(home: ClusterHome) -> EntryCallback:
    """Return a callback that saves a shared state around each action. After a failure, the command's end does that."""

    async def save(entry: Entry) -> None:
        if entry.event in ("begun", "done"):
            await asyncio.to_thread(home.checkpoint)

    return save


def log_actions(run: Run) -> EntryCallback:
    """Like `save_state`, but also print each completed action and append each entry to its host's ledger."""
    save = save_state(run.home)

    async def log_entry(entry: Entry) -> None:
        if entry.event == "done":
            run.progress.line(entry.what, entry.host)
        await save(entry)
        transport = run.transports.get(entry.host)
        if transport is not None:
            append = ["sh", "-c", _APPEND, "sh", HOST_LEDGER, header_line(LEDGER).rstrip()]
            await transport.run(append, stdin=line_of(entry).encode())

    return log_entry


async def run_plan(run: Run, plan: ActionPlan, steps: Mapping[str, Step], *, phase: str, description: str) -> None:
    """Execute the plan as one phase on the display and one run in the ledger. Raises ProvisionError."""
    ledger = Ledger(run.home.ledger, plan.verb)
    with run.progress.phase(phase), ledger.running(description):
        await execute_plan(plan, steps, ledger, on_entry=log_actions(run))
