"""
`provision nodes rotate-key`: replace the SSH key of the machines that Hanse created, and that of the autoscaler.

`ssh/next/` has the new key until every host accepts it. `ssh/retired` has the old public keys until none does.
"""

import asyncio
import dataclasses
import shutil
from collections.abc import Callable
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from inventory.model import HostSpec
from provisioner.actions.autoscaler.delegation import SSH_KEY
from provisioner.actions.execute import execute
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step
from provisioner.machines.ssh_keys import ensure_operator_key
from provisioner.operation_record import RunKind
from provisioner.operations.login_keys import has_keys, set_keys
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.run import Run
from provisioner.transports.ssh import connect


class LoginKeyRotation:
    def __init__(self, run: Run) -> None:
        self._run = run
        self._current = run.home.ssh_key
        self._following = self._current.parent / "next" / self._current.name
        self._retired = self._current.parent / "retired"
        self._new = ""
        """The new public key, once `execute` has created it."""

    def plan(self) -> PlanBuilder:
        """Raises InventoryError for existing hosts."""
        run = self._run
        if not run.spec.provider.makes_machines:
            raise InventoryError(
                f"Hanse does not manage the SSH key of {run.home.kind} {run.home.name}",
                why="its hosts are existing machines, which accept your own key",
                next_step=f"Add a new key on the hosts, set it as `ssh.key`, run `{run.home.reconcile_command}` with "
                "that inventory, and remove the old key.",
            )
        builder = PlanBuilder(RunKind.LOGIN_KEY_ROTATION, run.spec.name)
        for host in run.spec.hosts:
            accept = Action(f"{host.name}/accept", "accept the new SSH key", host.name)
            builder.add(accept, self._keys_step(host, list), after=())
        switch = Action("key/switch", "log in with the new key, and use it")
        builder.add(switch, Step(self._switch, self._is_switched))
        for host in run.spec.hosts:
            reject = Action(f"{host.name}/reject", "reject the old SSH keys", host.name)
            builder.add(
                reject, self._keys_step(host, lambda: self._retired.read_text().splitlines()), after=[switch.id]
            )
        return builder

    async def execute(self) -> None:
        """The caller holds the cluster lock. The same command resumes an interrupted run."""
        run, current, following, retired = self._run, self._current, self._following, self._retired
        await connect_hosts(run, run.spec.hosts, booting=False)
        async with locked_hosts(run, any_clock=True):
            has_switched = retired.exists() and not following.exists()
            self._new = ensure_operator_key(current if has_switched else following)
            if not has_switched:
                files = (retired, _public(current), _public(run.home.path / SSH_KEY))
                old = {line for path in files if path.exists() for line in path.read_text().splitlines()} - {self._new}
                write_atomically(retired, "\n".join(sorted(old)).encode(), mode=0o600)
            await asyncio.to_thread(run.home.checkpoint)
            await execute(run, self.plan(), "rotate the SSH key", phase="Rotate the SSH key")
        shutil.rmtree(following.parent, ignore_errors=True)
        retired.unlink()

    async def _switch(self) -> None:
        for host in self._run.spec.hosts:
            login = dataclasses.replace(host.ssh, key=str(self._following))
            await (await connect(dataclasses.replace(host, ssh=login), self._run.access)).close()
        (self._run.home.path / SSH_KEY).unlink(missing_ok=True)  # the autoscaler gets a new one when it resumes
        write_atomically(self._current, self._following.read_bytes(), mode=0o600)
        write_atomically(_public(self._current), f"{self._new}\n".encode(), mode=0o644)
        self._following.unlink()

    async def _is_switched(self) -> bool:
        return not self._following.exists()

    def _keys_step(self, host: HostSpec, removed: Callable[[], list[str]]) -> Step:
        return Step(
            lambda: set_keys(self._run.transport(host), host, [self._new], removed()),
            lambda: has_keys(self._run.transport(host), host, [self._new], removed()),
        )


def _public(key: Path) -> Path:
    return key.with_name(f"{key.name}.pub")
