"""
`provision secrets rotate-key`: rotate the key that encrypts Secrets at rest, without downtime.

See `plan_rotate_key` for the plan. Progress is derived from the key file and from etcd, so the same command resumes an
interrupted run. Retired keys are kept on the operator's machine for older snapshots.
"""

import asyncio
import contextlib
import hashlib
from functools import partial

import aiohttp

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.net import connection_errors
from cluster.pki import encryption_config
from inventory.model import HostSpec, Role
from provisioner.actions.action_log import admin_client, run_plan
from provisioner.actions.secrets.plan_rotate_key import plan_key_rotation, target_of
from provisioner.actions.write_files import are_written, files_step
from provisioner.errors import ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.execution.fan_out import for_each
from provisioner.operations import etcd
from provisioner.operations.api_probe import operator_tls
from provisioner.operations.secret_key_usage import KeyUsage, scan_secrets
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.phases.encryption_keys import (
    first,
    make_key,
    newer_name,
    read_keys,
    retire,
    retired_names,
    write_keys,
)
from provisioner.phases.gather_facts import gather_facts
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


async def plan_for(run: Run, *, back: bool) -> tuple[ActionPlan, str]:
    """
    Connect to the hosts and return the plan and its target key. Raises InventoryError if there is nothing to roll back.
    """
    await connect_hosts(run, run.spec.hosts, booting=False)
    await gather_facts(run, run.spec.hosts)
    keys = [key.name for key in read_keys(run.home.pki)]
    behind = len(keys) == 1 and not back and not are_written(run, masters_of(run))
    target = keys[0] if behind else target_of(keys, back=back) or newer_name([*keys, *retired_names(run.home.pki)])
    return plan_key_rotation(run.spec.name, keys, target, behind=behind), target


async def rotate_key(run: Run, plan: ActionPlan, target: str) -> None:
    """
    Execute a plan from `plan_for`. The caller holds the cluster lock.

    Raises:
        ProvisionError: A step failed. All needed keys remain active, and the same command resumes.
    """
    async with locked_hosts(run), admin_client(run) as client:
        await require_no_alarm(run)
        work = _KeyRotationSteps(run, client, target)
        await run_plan(
            run,
            plan,
            work.steps(),
            phase="Rotate the Secret encryption key",
            description="rotate the Secret encryption key",
        )


def masters_of(run: Run) -> list[HostSpec]:
    return [host for host in run.spec.hosts if host.serves_api]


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


class _KeyRotationSteps:
    """Implements each action and its postcondition."""

    def __init__(self, run: Run, client: ApiClient, target: str) -> None:
        self._run = run
        self._pki = run.home.pki
        self._client = client
        self._target = target

    def steps(self) -> dict[str, Step]:
        steps = {"rewrite": Step(self._rewrite, self._is_rewritten)}
        for step in ("add", "use", "drop"):
            steps |= {
                f"{step}/key": step_for(self._write, self._is_written, step),
                f"{step}/files": files_step(self._run, masters_of(self._run)),
                f"{step}/gate": run_once(partial(self._gate, step)),
            }
        return steps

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

    async def _gate(self, step: str) -> None:
        """Wait until every apiserver has loaded the file. Raises ProvisionError after RELOAD_TIMEOUT."""
        content = (self._pki / encryption_config.FILE).read_bytes()
        wanted = f'hash="sha256:{hashlib.sha256(content).hexdigest()}"'
        await for_each(masters_of(self._run), lambda host: _wait_read(self._run, host, wanted))

    async def _rewrite(self) -> None:
        """Rewrite every Secret that is encrypted with another key, unchanged. Concurrent updates are preserved."""
        slots = asyncio.Semaphore(MAX_CONCURRENT_WRITES)

        async def reencrypt(namespace: str, name: str) -> None:
            async with slots:
                await _rewrite_unchanged(self._client, namespace, name)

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
