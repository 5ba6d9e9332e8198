"""
`provision secrets rotate-key`: rotate the key that encrypts Secrets at rest, without downtime.

Every master must be able to decrypt what any other encrypts. The new key is therefore added to all masters as a
secondary key before it becomes the first, and the old key is removed once no Secret uses it.

Progress is derived from the key file and from etcd, so the same command resumes an interrupted run. Retired keys are
kept on the operator's machine for older snapshots.
"""

import asyncio
import contextlib
import hashlib
from collections.abc import Sequence

import aiohttp

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.net import connection_errors
from cluster.pki import encryption_config
from inventory.model import HostSpec, Role
from provisioner.actions.admin_client import admin_client
from provisioner.actions.execute import execute
from provisioner.actions.write_files import are_written, files_step
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import Action, Approval, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.execution.fan_out import for_each
from provisioner.operation_record import RunKind
from provisioner.operations import etcd
from provisioner.operations.api_probe import operator_tls
from provisioner.operations.secret_key_usage import KeyUsage, scan_secrets
from provisioner.phases.connect import locked_hosts
from provisioner.phases.encryption_keys import (
    first,
    make_key,
    newer_name,
    read_keys,
    retire,
    retired_names,
    write_keys,
)
from provisioner.phases.gather_facts import find_releases
from provisioner.phases.health_gate import require_no_alarm
from provisioner.polling import still_pending
from provisioner.run import Run

RELOAD_TIMEOUT = 60.0
"""Seconds for every apiserver to load a new file; they check every five seconds."""
ROUNDS = 20
"""Maximum number of etcd scans. Each but the last re-encrypts a thousand Secrets."""
MAX_CONCURRENT_WRITES = 8
_METRIC = "apiserver_encryption_config_controller_last_config_info"
_ONE_TRY = aiohttp.ClientTimeout(total=5)


async def rotate_secret_key(run: Run, approve: Approval, *, back: bool) -> str:
    """
    Return the key that remains, or "" if the plan was not approved. The caller holds the cluster lock.

    Raises:
        InventoryError: There is nothing to roll back.
        ProvisionError: A step failed. All needed keys remain active, and the same command resumes.
    """
    await find_releases(run)
    keys = [key.name for key in read_keys(run.home.pki)]
    behind = len(keys) == 1 and not back and not are_written(run, run.spec.masters)
    target = keys[0] if behind else target_of(keys, back=back) or newer_name([*keys, *retired_names(run.home.pki)])
    builder = KeyRotation(run, target).plan(keys, behind=behind)
    if not approve(builder.plan):
        return ""
    async with locked_hosts(run):
        await require_no_alarm(run)
        await execute(run, builder, "rotate the Secret encryption key", phase="Rotate the Secret encryption key")
    return target


def target_of(keys: Sequence[str], *, back: bool) -> str:
    """
    Return the name of the key that remains after the rotation, or "" if it has yet to be created.

    Args:
        keys: Key names in file order. Their numbers give their age.
        back: Whether to roll back to the oldest key.

    Raises:
        InventoryError: There is no rotation to roll back.
    """
    ages = sorted(keys, key=lambda name: int(name.removeprefix("key")))
    if len(keys) > 1:
        return ages[0] if back else ages[-1]
    if back:
        raise InventoryError(
            "no key rotation is in progress",
            why=f"{keys[0]} is the only key in use",
            next_step="`provision etcd status --encryption` shows which keys encrypt the Secrets.",
        )
    return ""


async def read_key_usage(run: Run, wanted: str) -> KeyUsage:
    """Read which keys encrypt the Secrets, from the first healthy member. Raises ProvisionError."""
    for host in run.spec.with_role(Role.ETCD):
        if await etcd.is_in_quorum(run.transport(host)):
            return await scan_secrets(run.transport(host), wanted)
    raise ProvisionError(
        "cannot read Secrets from etcd",
        why="no member is healthy",
        next_step="Check `provision etcd status`, then run again.",
    )


class KeyRotation:
    """The rotation to the key `target`, which the first action creates if needed."""

    def __init__(self, run: Run, target: str) -> None:
        self._run = run
        self._pki = run.home.pki
        self._target = target

    def plan(self, keys: Sequence[str], *, behind: bool) -> PlanBuilder:
        """
        Args:
            keys: Key names in file order; the first encrypts.
            behind: The file has a single key but not all masters have that file, because an earlier run was
                interrupted in its last step. Only that step is planned.
        """
        builder, target = PlanBuilder(RunKind.SECRET_KEY_ROTATION, self._run.spec.name), self._target
        if behind:
            self._roll_out(builder, "drop", (), keys)
            return builder
        added = tuple(keys) if target in keys else (*keys, target)
        used = (target, *(name for name in added if name != target))
        if keys[0] != target:
            self._roll_out(builder, "add", keys, added)
        self._roll_out(builder, "use", added, used)
        builder.add(
            Action("rewrite", f"re-encrypt every Secret with {target}"), Step(self._rewrite, self._is_rewritten)
        )
        self._roll_out(builder, "drop", used, (target,))
        return builder

    def _roll_out(self, builder: PlanBuilder, step: str, now: Sequence[str], following: Sequence[str]) -> None:
        changes = (Difference("keys", ", ".join(now), ", ".join(following)),) if now != following else ()
        store = Action(f"{step}/key", f"store the keys {', '.join(following)}; the first one encrypts", changes=changes)
        builder.add(store, step_for(self._write, self._is_written, step))
        files = Action(f"{step}/files", "write the encryption configuration on every master")
        builder.add(files, files_step(self._run, self._run.spec.masters))
        builder.add(Action(f"{step}/gate", "wait until every API server has loaded it"), run_once(self._gate))

    async def _write(self, step: str) -> None:
        keys = read_keys(self._pki)
        if step == "add":
            if self._target not in [key.name for key in keys]:
                write_keys(self._pki, (*keys, make_key(self._target)))
            return
        keys = first(keys, self._target)
        if step == "drop":
            retire(self._pki, keys[1:])
            keys = keys[:1]
        write_keys(self._pki, keys)

    async def _is_written(self, step: str) -> bool:
        names = [key.name for key in read_keys(self._pki)]
        if step == "add":
            return self._target in names
        return names[0] == self._target and (step == "use" or len(names) == 1)

    async def _gate(self) -> None:
        """Wait until every apiserver has loaded the file. Raises ProvisionError after RELOAD_TIMEOUT."""
        content = (self._pki / encryption_config.FILE).read_bytes()
        wanted = f'hash="sha256:{hashlib.sha256(content).hexdigest()}"'
        await for_each(self._run.spec.masters, lambda host: _wait_read(self._run, host, wanted))

    async def _rewrite(self) -> None:
        """Rewrite every Secret that is encrypted with another key, unchanged. Concurrent updates are preserved."""
        slots = asyncio.Semaphore(MAX_CONCURRENT_WRITES)

        async def reencrypt(namespace: str, name: str) -> None:
            async with slots:
                await _rewrite_unchanged(client, namespace, name)

        async with admin_client(self._run) as client:
            for _ in range(ROUNDS):
                left = await read_key_usage(self._run, self._target)
                if not left.others:
                    return
                await asyncio.gather(*(reencrypt(namespace, name) for namespace, name in left.others))

    async def _is_rewritten(self) -> bool:
        return not (await read_key_usage(self._run, self._target)).others


async def _rewrite_unchanged(client: ApiClient, namespace: str, name: str) -> None:
    with contextlib.suppress(Conflict, NotFound):  # the next scan finds it if a concurrent write used the old key
        await client.update(resources.SECRETS, await client.get(resources.SECRETS, name, namespace=namespace))


async def _wait_read(run: Run, host: HostSpec, wanted: str) -> None:
    url, tls = f"{host.api_url}/metrics", operator_tls(run.home.pki)

    async def pending_reason() -> str:
        try:
            async with session.get(url, ssl=tls) as response:
                text = await response.text()
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            return connection_errors.why(error)
        if response.status != 200:
            return f"HTTP {response.status}"
        read = any(_METRIC in line and wanted in line for line in text.splitlines())
        return "" if read else "it still uses another version of the file"

    async with aiohttp.ClientSession(timeout=_ONE_TRY) as session:
        if why := await still_pending(pending_reason, RELOAD_TIMEOUT, again=0.5):
            raise ProvisionError(
                f"the API server has not loaded the encryption configuration after {RELOAD_TIMEOUT:g} s",
                why=why,
                host=host.name,
                next_step="Read `journalctl -u kube-apiserver` on the host, correct the cause, then run again.",
            )
