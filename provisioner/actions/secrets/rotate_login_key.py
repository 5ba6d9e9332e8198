"""
`provision nodes rotate-key`: replace the SSH key of the machines that Hanse created, and that of the autoscaler.

`ssh/next/` has the new key until every host accepts it. `ssh/retired` has the old public keys until none does.
"""

import asyncio
import dataclasses
import shutil
from functools import partial
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from inventory.model import HostSpec
from provisioner.actions.action_log import run_plan
from provisioner.actions.autoscaler.delegation import SSH_KEY
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan
from provisioner.execution.execute import Step
from provisioner.machines.ssh_keys import ensure_operator_key
from provisioner.operations.login_keys import has_keys, set_keys
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.run import Run
from provisioner.transports.ssh import connect

VERB = "nodes rotate-key"


def plan_rotation(run: Run) -> ActionPlan:
    """Raises InventoryError for existing hosts."""
    if not run.spec.provider.makes_machines:
        raise InventoryError(
            f"Hanse does not manage the SSH key of {run.home.kind} {run.home.name}",
            why="its hosts are existing machines, which accept your own key",
            next_step=f"Add a new key on the hosts, set it as `ssh.key`, run `{run.home.reconcile_command}` with that "
            "inventory, and remove the old key.",
        )
    hosts = [host.name for host in run.spec.hosts]
    adding = [Action(f"{host}/accept", "accept the new SSH key", host) for host in hosts]
    switch = Action("key/switch", "log in with the new key, and use it", after=tuple(action.id for action in adding))
    removing = [Action(f"{host}/reject", "reject the old SSH keys", host, (switch.id,)) for host in hosts]
    return ActionPlan(VERB, run.spec.name, (*adding, switch, *removing))


async def rotate_login_key(run: Run, plan: ActionPlan) -> None:
    """The caller holds the cluster lock. The same command resumes an interrupted run."""
    current = run.home.ssh_key
    following, retired = current.parent / "next" / current.name, current.parent / "retired"
    await connect_hosts(run, run.spec.hosts, booting=False)
    async with locked_hosts(run, any_clock=True):
        has_switched = retired.exists() and not following.exists()
        new = ensure_operator_key(current if has_switched else following)
        if not has_switched:
            files = [path for path in (retired, _public(current), _public(run.home.path / SSH_KEY)) if path.exists()]
            old = {line for path in files for line in path.read_text().splitlines()} - {new}
            write_atomically(retired, "\n".join(sorted(old)).encode(), mode=0o600)
        await asyncio.to_thread(run.home.checkpoint)

        async def switch() -> None:
            for host in run.spec.hosts:
                login = dataclasses.replace(host.ssh, key=str(following))
                await (await connect(dataclasses.replace(host, ssh=login), run.access)).close()
            (run.home.path / SSH_KEY).unlink(missing_ok=True)  # the autoscaler gets a new one when it resumes
            write_atomically(current, following.read_bytes(), mode=0o600)
            write_atomically(_public(current), f"{new}\n".encode(), mode=0o644)
            following.unlink()

        async def is_switched() -> bool:
            return not following.exists()

        steps = {"key/switch": Step(switch, is_switched)}
        for host in run.spec.hosts:
            steps[f"{host.name}/accept"] = _keys_step(run, host, new, [])
            steps[f"{host.name}/reject"] = _keys_step(run, host, new, retired.read_text().splitlines())
        await run_plan(run, plan, steps, phase="Rotate the SSH key", description="rotate the SSH key")
    shutil.rmtree(following.parent, ignore_errors=True)
    retired.unlink()


def _keys_step(run: Run, host: HostSpec, added: str, removed: list[str]) -> Step:
    arguments = (run.transport(host), host, [added], removed)
    return Step(partial(set_keys, *arguments), partial(has_keys, *arguments))


def _public(key: Path) -> Path:
    return key.with_name(f"{key.name}.pub")
