"""
Two Pods that find out how a drill's namespace sees the network. Every function raises BackupError or ApiError.

They contact only each other and the cluster's name servers.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

from cluster.api.resources import PODS
from cluster.client.pod_exec import pod_command
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.applications.changes.creation import Author
from cluster.data.backups.isolation.names import ResolvConf
from cluster.data.backups.isolation.objects import CannotIsolate, own_container, own_pod_spec, owned
from cluster.data.backups.isolation.policies import OUTSIDE
from cluster.data.backups.isolation.readiness import Readiness
from cluster.data.errors import BackupError
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import Forbidden, NotFound
from cluster.waiting import Wait

CLIENT, TARGET = "hanse-drill-probe", "hanse-drill-target"
GREETING, _PORT, _CONTAINER = "reached", "8080", "probe"
_CONNECT = f'for try in 1 2; do nc -w 2 "$0" {_PORT} </dev/null | grep {GREETING} && break; done'
_ACCOUNT_SECONDS, _START_SECONDS, _COMMAND_SECONDS = 30, 900, 60
ENFORCEMENT_SECONDS = 60
"""How long a network plugin may take to apply a change."""
_OUTPUT_BYTES = 8192


@dataclass(frozen=True, slots=True)
class Probe:
    author: Author
    namespace: str
    addresses: dict[str, str]
    """Those of the two Pods, by name."""
    node_seconds: float
    """How long the Pods have waited for a node, which a recovery would do too."""

    async def prove_isolation(self) -> None:
        """
        Show that a connection works while the NetworkPolicy allows it, and fails once it does not.

        Only the target's label changes in between, so no Pod ever runs without the policy.
        """
        await self._require_connection(CLIENT, TARGET)
        metadata = {"name": TARGET, "namespace": self.namespace, "labels": {OUTSIDE: "true"}}
        await self.author.patch(PODS, {"metadata": metadata})
        if await Wait(ENFORCEMENT_SECONDS).last_obstacle(lambda: self._reaches(CLIENT, TARGET)):
            raise CannotIsolate(
                "the cluster does not enforce NetworkPolicies, so a copy of the application could reach production: a "
                f"test connection that a policy forbids still succeeded after {ENFORCEMENT_SECONDS} s",
                "Use a network plugin that enforces them.",
            )
        # A target that has ended or lost its network would look the same.
        await self._require_connection(TARGET, TARGET)
        await self._require_connection(TARGET, CLIENT)

    async def resolv_conf(self) -> ResolvConf:
        return ResolvConf.parse(await self._run(CLIENT, "cat", "/etc/resolv.conf"))

    async def resolves(self, name: str, address: str, server: str) -> bool:
        """Return whether a name server answers with this address."""
        output = await self._run(CLIENT, "nslookup", f"-type={'aaaa' if ':' in address else 'a'}", f"{name}.", server)
        return address in output.partition("Name:")[2].split()

    async def _require_connection(self, source: str, destination: str) -> None:
        async def obstacle() -> str:
            why = f"Pod {source} cannot connect to Pod {destination}, so the isolation cannot be tested"
            return "" if await self._reaches(source, destination) else why

        await wait_until(obstacle, ENFORCEMENT_SECONDS)

    async def _reaches(self, source: str, destination: str) -> bool:
        return GREETING in (await self._run(source, "sh", "-c", _CONNECT, self.addresses[destination])).split()

    async def _run(self, pod: str, *argv: str) -> str:
        output, key = b"", Key(self.namespace, pod)
        try:
            async with asyncio.timeout(_COMMAND_SECONDS), pod_command(self.author.client, key, _CONTAINER, argv) as run:
                while chunk := await run.read():
                    output = (output + chunk[1])[:_OUTPUT_BYTES]
        except TimeoutError:
            raise BackupError(f"a command in Pod {pod} did not end within {_COMMAND_SECONDS} s") from None
        return output.decode(errors="replace")


@contextlib.asynccontextmanager
async def running_probe(
    author: Author, namespace: Object, image: str, start_seconds: float = _START_SECONDS
) -> AsyncIterator[Probe]:
    """Run the Pods during the block. After an error, they are deleted with the namespace."""
    client, name, began = author.client, name_of(namespace), monotonic()
    readiness, addresses, node_seconds = Readiness(client, name), {}, 0.0

    async def unready() -> str:
        nonlocal node_seconds
        for pod in [await client.get(PODS, each, namespace=name) for each in (CLIENT, TARGET)]:
            status = pod.get("status") or {}
            if status.get("phase") in ("Failed", "Succeeded"):
                why = (
                    f"Pod {name_of(pod)}, which tests the isolation, has ended: {status.get('message') or 'nc failed'}"
                )
                raise BackupError(why, "Use an image that has BusyBox.")
            if not pod["spec"].get("nodeName"):
                node_seconds = monotonic() - began
            addresses[name_of(pod)] = status.get("podIP") or ""
        why = await readiness.of_workloads([(PODS, CLIENT), (PODS, TARGET)])
        return why or next((f"Pod {pod} has no address" for pod, address in addresses.items() if not address), "")

    for pod in (CLIENT, TARGET):
        await _create(author, owned(_pod(Key(name, pod), image), namespace))
    await wait_until(unready, start_seconds)
    yield Probe(author, name, addresses, node_seconds)
    await delete_probe(client, name)


async def delete_probe(client: ApiClient, namespace: str) -> None:
    for pod in (CLIENT, TARGET):
        with contextlib.suppress(NotFound):  # without a grace period, no quota counts it any longer
            await client.delete(PODS, pod, namespace=namespace, options={"gracePeriodSeconds": 0})


def _pod(key: Key, image: str) -> Object:
    container = own_container(_CONTAINER, image, ["nc", "-ll", "-p", _PORT, "-e", "echo", GREETING])
    metadata = {"name": key.name, "namespace": key.namespace}
    spec = {**own_pod_spec(container), "restartPolicy": "Never"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


async def _create(author: Author, pod: Object) -> None:
    async def obstacle() -> str:
        try:
            await author.create(PODS, pod)
        except Forbidden as error:
            why = f"the Pod that tests the isolation was rejected: {error}"
            if "service account" not in why:  # a new namespace gets one in a moment
                raise BackupError(why) from error
            return why
        return ""

    await wait_until(obstacle, _ACCOUNT_SECONDS)
