"""What can happen to a cluster. Each event gets a node and a duration, and repairs what it has broken at its end."""

import asyncio
import math
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable

from cluster.api.resources import CONFIG_MAPS, NODES, PODS, REPLICA_SETS
from cluster.api.storage import replicas
from cluster.api.storage.replicas import GIVE_UP_NODE, WAIVE, Reason, survival_of
from cluster.clock import monotonic, unix_time
from cluster.controller_manager.workloads.controller_revision import REVISIONS
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.kinds import CLAIMS
from cluster.kubelet.node.fencing import hand_over_volumes
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.tolerations import OUT_OF_SERVICE
from cluster.waiting import Wait
from tests.federations.simulated.data_sites import workload_of
from tests.federations.simulated.data_workloads import OWNERS
from tests.replicas.disks import Directory
from tests.replicas.ledger import Ledger
from tests.replicas.network import API, Client
from tests.replicas.simulation import ELECTION_SECONDS, Simulation
from tests.replicas.worlds import APPLICATION, NAMESPACE, Shape, application

PROMOTION_SECONDS, FRONT_END_SECONDS, SWITCH_SECONDS = 35, 38, 10
DELAY_SECONDS = 6
EVENTS: dict[str, tuple[int, Callable[..., Awaitable[None]]]] = {}
"""Each with its weight."""


def event(weight: int) -> Callable:
    def register(function: Callable) -> Callable:
        EVENTS[function.__name__] = weight, function
        return function

    return register


class Events:
    def __init__(self, simulation: Simulation, ledger: Ledger) -> None:
        self._simulation, self._ledger, self._network = simulation, ledger, simulation.network
        self._member, self._plane, self._hosts = simulation.member, simulation.plane, simulation.hosts
        self.is_calm = False
        """Nothing has happened for a while, so the conditions are current."""
        self._snapshot: dict = {}

    def node_for(self, role: str) -> str:
        """Return the node that has this role for the first claim."""
        records = (self._ledger.records.get(claim["spec"].get("volumeName")) for claim in self._simulation.claims())
        record = next(filter(None, records), replicas.Record(node=self._simulation.leader))
        other = next((name for name in self._hosts if name not in (record.node, record.replica)), record.node)
        replica = record.replica or next(iter(record.others), other)
        nodes = {"source": record.node, "replica": replica, "leader": self._simulation.leader, "other": other}
        return (nodes | {"front end": min(self._ledger.front_ends(), default=record.node)})[role]

    async def _hold(self, faults: Counter, keys: Iterable, seconds: float, amount: int = 1) -> None:
        own = Counter(dict.fromkeys(keys, amount))
        faults.update(own)
        self._simulation.follow_faults()
        await asyncio.sleep(seconds)
        faults.subtract(own)
        self._simulation.follow_faults()

    async def _fault(self, kind: str, places: Iterable[str], seconds: float) -> None:
        await self._hold(self._simulation.faults, [(kind, place) for place in places], seconds)

    async def _node(self, name: str) -> Object | None:
        """Return the Node once the API responds."""
        while not self._simulation.has_api:
            await Wait(math.inf, 1.0).pause()
        return self._member.get(NODES, name)

    def _pods(self, node: str) -> list[Object]:
        return [pod for pod in self._member.objects(PODS) if pod["spec"].get("nodeName") == node]

    def _promised(self, node: str, reasons: Iterable[Reason]) -> list[str]:
        """Return the node's volumes whose conditions promise that they would continue elsewhere."""
        claims = (
            claim for claim in self._simulation.claims() if (each := survival_of(claim)) and each.reason in reasons
        )
        volumes = (claim["spec"]["volumeName"] for claim in claims)
        is_service = self._simulation.world.shape != Shape.CRON_JOB  # a Job would also wait for its backoff
        return [each for each in volumes if self.is_calm and is_service and self._ledger.writers.get(each) == node]

    # Machines.

    @event(8)
    async def cut_power(self, node: str, seconds: float) -> None:
        has_api = self._simulation.masters != [node] and self._ledger.front_ends() == {node}
        if seconds > FRONT_END_SECONDS and self.is_calm and has_api:
            self._ledger.front_end_promise = node, monotonic() + FRONT_END_SECONDS
        if seconds > PROMOTION_SECONDS:
            volumes = self._promised(node, [Reason.REPLICATED])
            self._ledger.promise(volumes, node, monotonic() + PROMOTION_SECONDS)
        self._ledger.excuse(node, seconds + 15)
        await self._fault("power", [node], seconds)

    @event(1)
    async def cut_all_power(self, node: str, seconds: float) -> None:
        """The node returns after the others."""
        for name in self._hosts:
            self._ledger.excuse(name, seconds + 15)
        await asyncio.gather(self._fault("power", self._hosts, seconds / 2), self._fault("power", [node], seconds))

    @event(4)
    async def reboot(self, node: str, seconds: float) -> None:
        """The kubelet announces it, stops its Pods, and waits briefly for the switches."""
        host, stored = self._hosts[node], self._member.get(NODES, node)
        if not (stored and host.fences and self._network.is_open(node, API)):
            return await self.cut_power(node, seconds)
        annotations = annotations_of(stored) | {replicas.SHUTDOWN: host.boot_id}
        self._plane.change(NODES, stored, "metadata", annotations=annotations)
        self._plane.report_shutdown(node)
        host.is_shutting_down = True
        self._ledger.emptied_nodes.add(node)
        for _ in range(2):  # it rejects a successor that the scheduler binds before the Node has its taint
            for pod in self._pods(node):
                host.forget(pod)
                self._plane.delete(PODS, pod, force=True)
            await asyncio.sleep(0.15)
        await hand_over_volumes(Client(self._network, node), node, host.disk.is_closed)
        return await self._fault("power", [node], seconds)

    @event(3)
    async def stop_kubelet(self, node: str, seconds: float) -> None:
        """Nothing enforces a lease on a node that loses both programs, so the other one keeps running."""
        if self._hosts[node].has_guard:
            await self._fault("kubelet", [node], seconds)

    @event(1)
    async def stop_guard(self, node: str, seconds: float) -> None:
        if self._hosts[node].has_kubelet:
            await self._fault("guard", [node], seconds)

    @event(2)
    async def fill_disk(self, node: str, seconds: float) -> None:
        """It takes no copies from other nodes."""
        await self._fault("full", [node], seconds)

    @event(3)
    async def fail_disk(self, node: str, seconds: float) -> None:
        """It turns read-only, as after an error."""
        if seconds > PROMOTION_SECONDS:
            self._ledger.promise(self._promised(node, [Reason.REPLICATED]), node, monotonic() + PROMOTION_SECONDS)
        self._ledger.excuse(node, seconds + 15)
        await self._fault("disk", [node], seconds)

    @event(0)
    async def run_old_kubelet(self, node: str, seconds: float) -> None:
        """An upgrade has given the masters this release, but has not reached the node yet."""
        self._simulation.end_leader(1.0)
        await self._fault("old", [node], seconds)

    @event(1)
    async def replace_disk(self, node: str, seconds: float) -> None:
        """A person gives up the node once a claim says that it waits. It does nothing to the only files of a claim."""
        records = self._ledger.records
        own = [volume for volume, record in records.items() if record.node == node]
        if set(own) - set(self._promised(node, [Reason.REPLICATED])) or not self.is_calm:
            return
        disk, self._ledger.lost_disks[node] = self._hosts[node].disk, unix_time()
        disk.directories = {name: Directory() for name in disk.directories if name not in records}
        self._ledger.forget_copies()
        await self.cut_power(node, seconds)
        while any(volume in self._ledger.records and self._ledger.records[volume].node == node for volume in own):
            conditions = filter(None, map(survival_of, self._simulation.claims()))
            if any(each.reason == Reason.WAITING_FOR_NODE for each in conditions):
                await self.give_up(node, 0)
            if not any(self._ledger.records[volume].term for volume in own if volume in self._ledger.records):
                await self.declare_out_of_service(node, 40)
            await asyncio.sleep(10)

    # The network.

    @event(4)
    async def cut_from_api(self, node: str, seconds: float) -> None:
        await self._hold(self._network.cuts, [(node, API), (API, node)], seconds)

    @event(2)
    async def cut_to_api(self, node: str, seconds: float) -> None:
        await self._hold(self._network.cuts, [(node, API)], seconds)

    @event(2)
    async def cut_to_kubelet(self, node: str, seconds: float) -> None:
        await self._hold(self._network.cuts, [(API, node)], seconds)

    @event(4)
    async def cut_from_nodes(self, node: str, seconds: float) -> None:
        links = [link for other in self._hosts for link in ((node, other), (other, node))]
        await self._hold(self._network.cuts, links, seconds)

    @event(6)
    async def isolate(self, node: str, seconds: float) -> None:
        await asyncio.gather(self.cut_from_api(node, seconds), self.cut_from_nodes(node, seconds))

    @event(3)
    async def cut_outgoing(self, node: str, seconds: float) -> None:
        """Its kubelet still answers, but its leases lapse."""
        if seconds > PROMOTION_SECONDS:
            self._ledger.promise(self._promised(node, [Reason.REPLICATED]), node, monotonic() + PROMOTION_SECONDS)
        await self._hold(self._network.cuts, [(node, place) for place in (API, *self._hosts)], seconds)

    @event(3)
    async def delay_kubelet(self, node: str, seconds: float) -> None:
        await self._hold(self._network.delays, [(API, node)], seconds, DELAY_SECONDS // 2)

    @event(2)
    async def delay_node(self, node: str, seconds: float) -> None:
        links = [(node, place) for place in (API, *self._hosts)]
        await self._hold(self._network.delays, links, seconds, DELAY_SECONDS)

    # The control plane.

    @event(3)
    async def stop_api(self, _node: str, seconds: float) -> None:
        await self._fault("outage", [API], seconds)

    @event(4)
    async def change_leader(self, _node: str, seconds: float) -> None:
        self._simulation.end_leader(min(seconds / 10, ELECTION_SECONDS))

    @event(0)
    async def close_late(self, node: str, _seconds: float) -> None:
        """The request of a switch that was undone arrives only now. A delay rarely hits that moment."""
        for volume in self._ledger.records:
            self._hosts[node].disk.answer("PUT", ["volumes", volume, "close"], {})

    def take_snapshot(self) -> None:
        self._snapshot = {
            kind: self._member.objects(kind) for kind in (NODES, PODS, CLAIMS, VOLUMES, CONFIG_MAPS, REVISIONS, *OWNERS)
        }

    @event(2)
    async def restore_etcd(self, _node: str, _seconds: float) -> None:
        """A node that is cut off meanwhile has terms that the restored records lack, so that is outside the proof."""
        volumes = {volume["metadata"]["name"] for volume in self._snapshot[VOLUMES]}
        faults = (kind for (kind, _), count in self._simulation.faults.items() if count and kind != "power")
        is_cut = any(faults) or +self._network.cuts or +self._network.delays
        if (
            not is_cut
            and not self._ledger.lost_disks
            and volumes <= {each.key.name for each in self._simulation.store.objects(VOLUMES)}
        ):
            for name in self._hosts:
                self._ledger.excuse(name, 60)
            await self._fault("outage", [API], 10)
            self._simulation.restore(self._snapshot)

    # People.

    @event(8)
    async def drain(self, node: str, seconds: float) -> None:
        volumes = self._promised(node, replicas.CAN_SWITCH) if seconds > SWITCH_SECONDS else []
        self._ledger.promise(volumes, node, monotonic() + SWITCH_SECONDS)
        if await self._node(node):
            self._plane.cordon(node)
            self._ledger.emptied_nodes.add(node)
            for pod in self._pods(node):
                self._plane.delete(PODS, pod)
        await asyncio.sleep(seconds)
        if await self._node(node):
            self._plane.cordon(node, on=False)

    @event(2)
    async def drain_and_cut_power(self, node: str, seconds: float) -> None:
        """The power is cut as soon as `kubectl drain` would return."""
        uids = {pod["metadata"]["uid"] for pod in self._pods(node)}
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.drain(node, seconds))
            wait = Wait(seconds, 0.05)
            while uids & {pod["metadata"]["uid"] for pod in self._pods(node)} and await wait.pause():
                pass
            if node == self._simulation.leader:  # only the next one can create the Pods again
                promises = self._ledger.promises
                promises |= {volume: (own, time + ELECTION_SECONDS) for volume, (own, time) in promises.items()}
            self._ledger.excuse(node, seconds + 15)
            await self._fault("power", [node], seconds)

    @event(2)
    async def delete_node(self, node: str, seconds: float) -> None:
        """Its machine is cut off from the API, and registers again afterwards."""
        if await self._node(node) and node not in self._simulation.masters:
            self._ledger.deleted_nodes.add(node)
            self._ledger.forget_copies()
            self._member.remove(NODES, node)
            await self.cut_from_api(node, seconds)

    @event(2)
    async def give_up(self, node: str, _seconds: float) -> None:
        stored = await self._node(node)
        for claim in self._simulation.claims():
            record = self._ledger.records.get(claim["spec"].get("volumeName"))
            # For a deleted Node without a lease, the request confirms that its machine is switched off.
            if record and record.node == node and (stored or (record.term and record.term.is_enforced)):
                self._plane.change(CLAIMS, claim, "metadata", annotations=annotations_of(claim) | {GIVE_UP_NODE: node})

    @event(0)
    async def continue_from_copy(self, _node: str, _seconds: float) -> None:
        """A person runs the command of each claim whose node has only a copy."""
        for claim in self._simulation.claims():
            if waiver := re.search(f"has only a copy .* {WAIVE}=([^`]+)`", survival_of(claim).message):
                self._plane.change(CLAIMS, claim, "metadata", annotations=annotations_of(claim) | {WAIVE: waiver[1]})

    @event(2)
    async def declare_out_of_service(self, node: str, seconds: float) -> None:
        """The taint is removed before the node starts again."""
        if node in self._simulation.masters and len(self._simulation.masters) == 1:
            return
        self._ledger.excuse(node, seconds + 15)
        self._ledger.emptied_nodes.add(node)
        self._simulation.faults["power", node] += 1
        self._simulation.follow_faults()
        for effects in (["NoExecute"], []):
            if self._member.get(NODES, node):
                self._plane.taint(node, OUT_OF_SERVICE, *effects)
            await asyncio.sleep(seconds / 2)
        self._simulation.faults["power", node] -= 1
        self._simulation.follow_faults()

    @event(2)
    async def stop_application(self, node: str, seconds: float) -> None:
        kind, name, spec = list(application(self._simulation.world.shape))[-1]
        field, values = ("replicas", (0, spec["replicas"])) if "replicas" in spec else ("suspend", (True, False))
        for value, pause in zip(values, (seconds, 0), strict=True):
            await self._node(node)
            self._ledger.restart_pods()
            stored = self._member.get(kind, name, NAMESPACE)
            self._member.put(kind, stored | {"spec": stored["spec"] | {field: value}})
            await asyncio.sleep(pause)

    @event(3)
    async def roll_out(self, node: str, _seconds: float) -> None:
        await self._node(node)
        self._ledger.restart_pods()
        self._ledger.old_replica_sets |= {each["metadata"]["uid"] for each in self._member.objects(REPLICA_SETS)}
        self._simulation.change_templates(subdomain=f"at-{int(monotonic())}")

    @event(1)
    async def expand_claims(self, node: str, _seconds: float) -> None:
        await self._node(node)
        for claim in self._simulation.claims():
            self._plane.change(CLAIMS, claim, "spec", resources={"requests": {"storage": "2Gi"}})

    @event(1)
    async def delete_claims(self, node: str, _seconds: float) -> None:
        """A StatefulSet creates new ones. They are never bound for a Pod with a nodeName, which skips the scheduler."""
        await self._node(node)
        if next(application(self._simulation.world.shape))[0] is CLAIMS or self._ledger.pinned:
            return
        for claim in self._simulation.claims():
            self._plane.delete(CLAIMS, claim)
        for pod in self._member.objects(PODS):
            if workload_of(pod) == APPLICATION:
                self._ledger.deleted_pods.add(pod["metadata"]["uid"])
                self._plane.delete(PODS, pod)
