"""
Enforce NetworkPolicies through this node's `hanse-policy` nftables tables. Runs inside kube-proxy.

Policies are always watched. All Pods and namespaces are watched only while a policy exists, and the tables are removed
with the last policy.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import psutil

from cluster.api import resources
from cluster.api.projections import POD_NETWORK
from cluster.client.informer import Informer
from cluster.client.metrics import Counter, Histogram
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.kube_proxy.conntrack import Flow, delete_flows, tracked_flows
from cluster.kube_proxy.network_policy.limits import excess_of
from cluster.kube_proxy.network_policy.node_peers import node_groups
from cluster.kube_proxy.network_policy.pod_starts import StartedPods, listening
from cluster.kube_proxy.network_policy.pods import trimmed
from cluster.kube_proxy.network_policy.rules import TABLE, PolicyRules
from cluster.kube_proxy.nftables import Nftables, NftablesError, remove_table, table_exists
from cluster.kube_proxy.pod_network.plan import tunnel_addresses
from cluster.machinery.objects import Key, Object, key_of, labels_of
from cluster.net.families import Family
from cluster.process.systemd import notify_failing
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

DEBOUNCE = 0.02  # seconds to batch changes
CLEANUP_DELAY = 1.0  # seconds until emptied chains are removed
RETRY, MAX_RETRY = 1.0, 30.0  # seconds after a refused transaction; doubles

SYNC_SECONDS = Histogram("hanse_network_policy_sync_seconds", "Time from receiving a change to applying it.")
SYNC_FAILURES = Counter("hanse_network_policy_sync_failures_total", "Transactions that nft rejected.")
TERMINATED = Counter("hanse_network_policy_cut_connections_total", "Connections terminated by a policy change.")


class PolicyEnforcer:
    """
    Args:
        pods: the shared informer of this node's Pods.
        families: the IP families of the pod network.
        pod_cidr: returns this node's pod CIDR for an IP family; empty until assigned.
    """

    def __init__(
        self,
        client: ApiClient,
        nftables: Nftables,
        node_name: str,
        pods: Informer,
        families: Sequence[Family],
        pod_cidr: Callable[[Family], str],
    ) -> None:
        self._client = client
        self._nftables = nftables
        self._node = node_name
        self._families = families
        self._pod_cidr = pod_cidr
        self._local_pods = pods
        self.policies = Informer(client, resources.named("networkpolicies.networking.k8s.io"))
        self._rules: tuple[PolicyRules, ...] = ()
        """One per IP family. Empty while no policy exists."""
        self._wake = asyncio.Event()
        self._damaged: set[Family] = set()
        self._changed_at = 0.0
        self._started = StartedPods()
        self._waiting: list[asyncio.Future[None]] = []
        """Futures of Pods that are waiting for their rules to be applied."""
        self._all_pods: Informer | None = None
        self.nodes: Callable[[], Sequence[Object]] = list
        """Returns the cluster's Nodes."""
        self.warn: Callable[[Object, str, str], None] = lambda policy, reason, message: None
        """Records a Warning Event for a NetworkPolicy."""
        _follow(self.policies, self._policy_changed)
        pods.add_handler(None, None, self._started.deleted)
        _follow(pods, self._pod_changed)

    async def run(self, pod_starts_socket: Path | None) -> None:
        """Run until cancelled. The previous run's table stays in effect until the informers have synced."""
        async with contextlib.AsyncExitStack() as stack:
            if pod_starts_socket is not None:
                await stack.enter_async_context(listening(pod_starts_socket, self.pod_starts))
            await self._run()

    async def pod_starts(self, pod: Object) -> None:
        """Wait until the Pod's rules are applied."""
        reported = trimmed(pod)
        reported["spec"]["nodeName"] = self._node  # not set in a static Pod
        self._started.add(reported)
        if not self.policies.has_synced or len(self.policies):
            done = asyncio.get_running_loop().create_future()
            self._waiting.append(done)
            self._pod_changed(key_of(reported))
            await done

    async def _run(self) -> None:
        await self.policies.wait_synced()
        while True:
            if len(self.policies):
                await self._enforce()
            self._damaged.clear()
            await self._remove()
            notify_failing(TABLE, "")
            if not len(self.policies):
                self._release_waiting(self._waiting)
            while not len(self.policies) and not self._damaged:  # a saved ruleset may bring an old table back
                self._wake.clear()
                await self._wake.wait()

    # --- changes ---

    def _touch(self) -> None:
        self._changed_at = self._changed_at or monotonic()
        self._wake.set()

    def replace_table(self, family: Family) -> None:
        """Replace the entire table, because another program has changed it."""
        self._damaged.add(family)
        self._wake.set()

    def nodes_changed(self) -> None:
        """Apply the current addresses of the nodes, which ipBlocks and node peers can name."""
        nodes = self.nodes() if self._rules else ()
        wanted = [(tunnel_addresses(nodes, rules.family), node_groups(nodes, rules.family)) for rules in self._rules]
        if wanted != [(rules.tunnels, rules.nodes) for rules in self._rules]:
            for rules, (tunnels, groups) in zip(self._rules, wanted, strict=True):
                rules.tunnels, rules.nodes = tunnels, groups
            for policy in self.policies.list():
                self._policy_changed(key_of(policy))

    def _policy_changed(self, key: Key) -> None:
        policy = self.policies.get(key)
        try:
            for rules in self._rules:
                rules.put_policy(key, policy)
            if policy is not None and self._rules and (excess := excess_of(policy.get("spec") or {})):
                log.warning("NetworkPolicy %s allows no traffic: %s", key, excess)
                self.warn(
                    policy, "LimitExceeded", f"The NetworkPolicy isolates its Pods but allows no traffic: {excess}."
                )
        except ValueError as error:
            log.error("NetworkPolicy %s is invalid, keeping its previous version: %s", key, error)
        self._touch()

    def _release_waiting(self, waiting: list[asyncio.Future[None]]) -> None:
        for waiter in waiting:
            if not waiter.done():  # the kubelet may have timed out
                waiter.set_result(None)
        self._waiting = [future for future in self._waiting if not future.done()]

    def _pod_changed(self, key: Key) -> None:
        """Update a Pod's rules. For local Pods, prefer the kubelet's report, then the local informer."""
        if self._all_pods is None:
            return
        pod = self._started.current(key, self._local_pods.get(key))
        if pod is None:
            other = self._all_pods.get(key)
            pod = other if other is not None and other["spec"]["nodeName"] != self._node else None
        for rules in self._rules:
            rules.put_pod(key, pod)
        self._touch()

    def _namespace_changed(self, namespaces: Informer, key: Key) -> None:
        namespace = namespaces.get(key)
        for rules in self._rules:
            rules.put_namespace(key.name, None if namespace is None else labels_of(namespace))
            self._touch()

    # --- while there are policies --------------------------------------------------------------------------

    async def _enforce(self) -> None:
        """Enforce the policies until none is left."""
        pods = Informer(self._client, resources.PODS, projection=POD_NETWORK, keep=trimmed, share=True)
        namespaces = Informer(self._client, resources.NAMESPACES, metadata_only=True)
        watching = [asyncio.create_task(informer.run()) for informer in (pods, namespaces)]
        try:
            await pods.wait_synced()
            await namespaces.wait_synced()
            await self._local_pods.wait_synced()
            while not all(map(self._pod_cidr, self._families)):  # noqa: ASYNC110  (a new node gets its range within a second)
                await asyncio.sleep(0.1)
            self._rules = tuple(PolicyRules(self._node, self._pod_cidr(family)) for family in self._families)
            for rules in self._rules:
                rules.tunnels = tunnel_addresses(self.nodes(), rules.family)
                rules.nodes = node_groups(self.nodes(), rules.family)
            self._all_pods = pods
            _follow(namespaces, partial(self._namespace_changed, namespaces))
            _follow(pods, self._pod_changed)
            for key in (*self._started.keys(), *map(key_of, self._local_pods.list())):
                self._pod_changed(key)
            for policy in self.policies.list():
                self._policy_changed(key_of(policy))
            await self._sync_loop(self._rules)
        finally:
            self._rules, self._all_pods = (), None
            for task in watching:
                task.cancel()
            await asyncio.gather(*watching, return_exceptions=True)

    async def _sync_loop(self, all_rules: Sequence[PolicyRules]) -> None:
        backoff = Backoff(RETRY, MAX_RETRY)
        while len(self.policies):
            self._wake.clear()
            try:
                await self._sync(all_rules)
                notify_failing(TABLE, "")
                backoff.reset()
                timeout = CLEANUP_DELAY if any(rules.table.has_pending_deletions for rules in all_rules) else None
            except NftablesError as error:
                SYNC_FAILURES.inc()
                if backoff.failures:  # a single failure may be caused by an external change
                    notify_failing(TABLE, f"cannot enforce NetworkPolicies: {error}")
                timeout = backoff.fail()
                log.error("%s. Replacing the entire table in %.0f s.", error, timeout)
                for rules in all_rules:
                    rules.table.invalidate()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await self._wake.wait()
                await asyncio.sleep(DEBOUNCE)

    async def _sync(self, all_rules: Sequence[PolicyRules]) -> None:
        """Compile and apply the pending changes. Raises NftablesError."""
        changed_at, self._changed_at = self._changed_at, 0.0
        waiting = list(self._waiting)
        for rules in all_rules:
            if rules.family in self._damaged:
                self._damaged.remove(rules.family)
                rules.table.invalidate()
                rules.tightened = True  # forbidden connections may have been opened meanwhile
            rules.compile()
            text = rules.table.transaction()
            if text:
                await asyncio.to_thread(self._nftables.run, text)
            rules.table.applied()
        self._release_waiting(waiting)
        if changed_at:
            SYNC_SECONDS.observe(monotonic() - changed_at)
        for rules in all_rules:
            if rules.tightened:
                rules.tightened = False
                await self._terminate_forbidden(rules)

    async def _terminate_forbidden(self, rules: PolicyRules) -> None:
        """Terminate connections that are no longer allowed, because the rules accept all established traffic."""
        isolated = rules.isolated()
        if not isolated:
            return
        try:
            flows = await asyncio.to_thread(_flows_of, isolated, rules.family)
            forbidden = [
                f for f in flows if not rules.permits(f.source, f.reply_source.address, f.protocol, f.reply_source.port)
            ]
            if forbidden:
                await asyncio.to_thread(delete_flows, forbidden)
                TERMINATED.inc(by=len(forbidden))
                log.info("terminated %s connections that NetworkPolicies no longer allow", len(forbidden))
        except OSError as error:
            log.warning("cannot terminate open connections that a policy forbids: %s", error)

    async def _remove(self) -> None:
        while True:
            try:
                for family in self._families:
                    if await asyncio.to_thread(table_exists, self._nftables, TABLE, family):
                        await asyncio.to_thread(remove_table, self._nftables, TABLE, family)
                        log.info("no NetworkPolicy exists: all %s traffic is allowed", family.name)
                return
            except NftablesError as error:
                log.error(
                    "cannot remove the rules of deleted NetworkPolicies, retrying in %.0f s: %s", MAX_RETRY, error
                )
                await asyncio.sleep(MAX_RETRY)


def _follow(informer: Informer, changed: Callable[[Key], None]) -> None:
    def reported(obj: Object) -> None:
        changed(key_of(obj))

    informer.add_handler(reported, lambda _, new: reported(new), reported)


def _flows_of(pods: set[str], family: Family) -> list[Flow]:
    """Return the flows of these Pods, except those to or from the node, which policies do not filter."""
    local_addresses = {address.address for addresses in psutil.net_if_addrs().values() for address in addresses}
    return [
        flow
        for flow in tracked_flows(family)
        if (flow.source in pods or flow.reply_source.address in pods)
        and flow.source not in local_addresses
        and flow.reply_source.address not in local_addresses
    ]
