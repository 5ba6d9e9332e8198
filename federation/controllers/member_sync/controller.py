"""
Runs one member sync per push-mode cluster, with a shared status reporter.

A sync runs as long as its Cluster exists, even while the member is unreachable or leaving. Pull-mode members run the
sync in their agent. See placement/ for scheduling and member_sync.py for the sync itself.
"""

import asyncio
import dataclasses
import logging
from dataclasses import dataclass

from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.controllers.member_sync.member_sync import MemberSync
from federation.controllers.member_sync.reports import Reporter
from federation.controllers.member_sync.sources import Sources
from federation.membership.member_clients import MemberError, member_config, secret_name

log = logging.getLogger(__name__)

USER_AGENT = "hanse-federation-propagation"
RESTART = 5.0  # seconds before a failed sync is restarted


@dataclass(slots=True)
class _Running:
    """A sync's task and client configuration. The token may change while it runs."""

    config: ClientConfig
    task: asyncio.Task[None]
    sync: MemberSync | None = None


class MemberSyncController:
    """Starts and stops member syncs. The caller runs the informers."""

    def __init__(self, sources: Sources, secrets: Informer, reporter: Reporter) -> None:
        self._sources, self._secrets, self._reporter = sources, secrets, reporter
        self._running: dict[str, _Running] = {}
        self._changed = asyncio.Event()
        self._errors: dict[str, str] = {}
        self._configs: dict[str, tuple[object, ClientConfig]] = {}
        """Cached client configurations, with the versions of the objects they were built from."""

    async def run(self) -> None:
        """Run until cancelled."""
        for informer in (self._sources.clusters, self._secrets):
            informer.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)
        await self._sources.wait_synced()
        await self._secrets.wait_synced()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._changed.clear()
                self._update_syncs(tasks)
                await self._changed.wait()

    def conditions(self, cluster: str) -> list[Object]:
        """Return a sync's cluster-wide conditions, without timestamps."""
        running = self._running.get(cluster)
        if running is None or running.sync is None:
            return []
        return [
            {"type": condition.type, "status": "True", "reason": condition.reason, "message": condition.message}
            for condition in running.sync.conditions
        ]

    def _on_change(self, _obj: Object) -> None:
        self._changed.set()

    def _update_syncs(self, tasks: asyncio.TaskGroup) -> None:
        """Start a sync for every push-mode member with usable credentials, and stop all others."""
        wanted: dict[str, ClientConfig] = {}
        for cluster in self._sources.clusters.list():
            name = cluster["metadata"]["name"]
            if cluster["spec"].get("syncMode") == "Pull":
                continue
            try:
                wanted[name] = self._config(name, cluster)
            except MemberError as error:
                if self._errors.get(name) != str(error):
                    log.warning("cannot propagate to cluster %s: %s", name, error)
                self._errors[name] = str(error)
            else:
                self._errors.pop(name, None)
        for name in [name for name in self._running if name not in wanted]:
            self._configs.pop(name, None)
            self._running.pop(name).task.cancel()
        for name, config in wanted.items():
            running = self._running.get(name)
            if running is not None and _without_token(running.config) == _without_token(config):
                running.config = config
                continue
            before = running.task if running is not None else None
            if before is not None:
                before.cancel()
            task = tasks.create_task(self._run_sync(name, config, before), name=f"sync of {name}")
            self._running[name] = _Running(config, task)

    def _config(self, name: str, cluster: Object) -> ClientConfig:
        """Return the member's client configuration, cached because statuses change often. Raises MemberError."""
        metadata, secret = cluster["metadata"], self._secrets.get(Key(SYSTEM_NAMESPACE, secret_name(cluster)))
        version = secret["metadata"].get("resourceVersion") if secret is not None else None
        seen = (metadata.get("uid"), metadata.get("generation"), version)
        known = self._configs.get(name)
        if known is None or known[0] != seen:
            known = self._configs[name] = (seen, member_config(cluster, secret))
        return known[1]

    async def _run_sync(self, name: str, config: ClientConfig, before: asyncio.Task[None] | None) -> None:
        """Run one sync and restart it on failure, without affecting the others."""
        if before is not None:
            await asyncio.wait([before])

        def token() -> str:
            running = self._running.get(name)
            return running.config.token if running is not None else config.token

        while True:
            client = ApiClient(config, user_agent=USER_AGENT, connections=0, token_source=token, compression=True)
            sync = MemberSync(name, client, self._sources, self._reporter)
            if (running := self._running.get(name)) is not None:
                running.sync = sync
            try:
                await sync.run()
            except Exception:
                log.exception("the sync to cluster %s failed; restarting it", name)
            finally:
                await client.close()
            await asyncio.sleep(RESTART)


def _without_token(config: ClientConfig) -> ClientConfig:
    return dataclasses.replace(config, token="")
