"""
A simulated cluster: Pods with random start times, machines that lose power, and the status that the federation sees.

It follows Placements as `federation.controllers.member_sync` does for real members, and reports its state in them.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from federation.api.refs import Ref, placement_key, placement_resource
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.member_sync.status_reporter import status_with
from federation.placement.assignments import APPLIED, GONE, cluster_assignment
from federation.placement.record import EVICTED
from tests.federations.simulated.api import SimulatedApi

JOB, AUTOSCALER = "Job", "HorizontalPodAutoscaler"
DOUBT, LOSS, RETURN = 4.0, 11.0, 2.0
"""Seconds until the federation marks it Suspect, Unreachable, and Ready again."""
START = 15.0
"""Minimum duration of a power outage in seconds."""
BOOT = 20.0
"""Seconds after power returns until the cluster detects that its Pods have died."""
MISSED = 40.0
"""Seconds until a cluster detects the loss of its nodes and their Pods."""
SPARED = 5.0
"""Seconds for which it keeps copies that were evicted during an outage."""
FACTS = 30.0
HEARD = 2.0
"""Seconds until the federation sees that a Pod is ready."""
NEVER = float("inf")


@dataclass
class Copy:
    """One workload in the cluster. Each Pod is represented by the time at which it becomes ready."""

    uid: str
    wanted: int = 0
    pods: list[float] = field(default_factory=list)
    generation: int = 1
    observed: int = 1
    autoscaled: bool = False
    completions: int = 0
    done: int = 0
    scaled: int | None = None
    """The autoscaler's latest decision."""


class SimulatedMember:
    """
    A simulated member cluster.

    Args:
        rooms: The number of Pods that it can run.
        check_removal: Called with the workload and a description before and after the federation removes Pods.
    """

    def __init__(
        self,
        name: str,
        api: SimulatedApi,
        chance: random.Random,
        now: Callable[[], str],
        check_removal: Callable[[Ref, str], None],
        capacity: int,
    ) -> None:
        self.name, self.capacity, self._api, self._chance, self._now, self._check_removal = (
            name,
            capacity,
            api,
            chance,
            now,
            check_removal,
        )
        self.copies: dict[Ref, Copy] = {}
        self.power = True
        self.succeeded: Counter[str] = Counter()
        """Job Pods, by template UID."""
        self.died: dict[Ref, tuple[int, float]] = {}
        """Ready Pods that were lost with the machines, and the time of the loss."""
        self._boots_until = self._dark_since = -1.0
        self._back_at = -SPARED
        self.nodes, self._idle_since = True, -MISSED - HEARD
        self._stale: dict[Ref, int] = {}
        """The stale ready counts that it still reports for dead Pods."""
        self._phase, self._offline = "Ready", ""
        self.taints: list[Object] = []
        self.cordoned = False
        metadata = {"name": name, "labels": {"name": name}}
        self._api.put(CLUSTERS, {"apiVersion": CLUSTERS.api_version, "kind": "Cluster", "metadata": metadata})
        self.tell()
        self._each_facts()

    # Actual state.

    def ready(self, ref: Ref) -> int:
        now = asyncio.get_running_loop().time()
        copy = self.copies.get(ref)
        if copy is None or not self.power or not self.nodes or self._boots_until > now:
            return 0
        return sum(one <= now for one in copy.pods)

    @property
    def reports_stale_status(self) -> bool:
        """Whether it has only just failed, or has not yet detected that its Pods died."""
        now = asyncio.get_running_loop().time()
        if self.power:
            return self._boots_until > now - HEARD or bool(self._stale)
        return self._dark_since > now - LOSS - HEARD

    def known_ready(self, ref: Ref) -> int:
        """Return the Pods that have been ready long enough for the federation to know."""
        now, copy = asyncio.get_running_loop().time(), self.copies.get(ref)
        return sum(one <= now - HEARD for one in copy.pods) if copy is not None and self.ready(ref) else 0

    def lacks_capacity(self, ref: Ref) -> bool:
        copy = self.copies.get(ref)
        return copy is not None and len(copy.pods) < copy.wanted

    def lately_lost(self, ref: Ref, seconds: float) -> int:
        """Return the ready Pods that died too recently to be detected."""
        count, when = self.died.get(ref, (0, -NEVER))
        return count if when + seconds > asyncio.get_running_loop().time() else 0

    # Events.

    def lose_power(self) -> None:
        now = asyncio.get_running_loop().time()
        for ref in self.copies:
            if ref not in self._stale:
                self._stale[ref], self.died[ref] = self._said(ref), (self.ready(ref), now)
        self.power, self._dark_since = False, now
        self._after(DOUBT, lambda: self.power or self._shows("Suspect"))
        self._after(LOSS, lambda: self.power or self._shows("Unreachable"))

    def lose_nodes(self) -> None:
        """Remove the nodes. The control plane stays up and takes a while to notice."""
        now = asyncio.get_running_loop().time()
        for ref, copy in self.copies.items():
            if ref not in self._stale:
                self._stale[ref], self.died[ref] = self._said(ref), (self.ready(ref), now)
            copy.pods = [NEVER] * len(copy.pods)
        self.nodes, self._idle_since = False, now
        self._after(MISSED, self._missed_nodes)

    def _missed_nodes(self) -> None:
        if self.nodes or not self.power:
            return
        self._stale.clear()
        for ref in self.copies:
            self._report(ref)

    def get_nodes(self) -> None:
        """Restore the nodes, but only after their loss was detected, or the dead Pods would go unnoticed."""
        left = self._idle_since + MISSED + HEARD - asyncio.get_running_loop().time()
        if left > 0:
            self._after(left, self.get_nodes)
        elif not self.nodes:
            self.nodes = True
            self._stale.clear()
            for ref, copy in self.copies.items():
                copy.pods = []
                self._run_pods(ref, copy)
                self._report(ref)

    def get_power(self) -> None:
        """Restore power. The machines boot slowly enough that the outage is always detected."""
        now = asyncio.get_running_loop().time()
        if now < self._dark_since + START:
            self._after(self._dark_since + START - now, lambda: self.power or self.get_power())
            return
        self.power, self._boots_until = True, now + BOOT
        for copy in self.copies.values():
            copy.pods = [NEVER] * len(copy.pods)
        self._after(RETURN, self._returned)
        self._after(BOOT, self._booted)

    def _returned(self) -> None:
        if not self.power:
            return
        self._back_at = asyncio.get_running_loop().time()
        self._shows("Ready")
        for placement in list(self._api.of(PLACEMENTS).stored.values()):
            self.on_placement(placement)

    def _booted(self) -> None:
        if self.power and self._boots_until <= asyncio.get_running_loop().time():
            self._stale.clear()
            for ref, copy in self.copies.items():
                copy.pods = []
                self._run_pods(ref, copy)
                self._report(ref)

    def autoscale(self, ref: Ref, count: int) -> None:
        """Apply an autoscaler decision."""
        copy = self.copies.get(ref)
        if self.power and copy is not None and copy.autoscaled and count != copy.wanted:
            copy.wanted, copy.scaled = count, count
            self._run_pods(ref, copy)
            self._report(ref)
            self._report(Ref("autoscaling", AUTOSCALER, ref.namespace, ref.name))

    # Reporting to the federation.

    def tell(self) -> None:
        """Update the Cluster object, as the cluster status controller does."""
        used = self._used()
        free = max(0, self.capacity - used) if self.nodes else 0
        nodes = {"total": 1, "ready": int(self.nodes)}
        status: Object = {"phase": self._phase, "nodes": nodes, "resources": {"pods": free}}
        if self._offline:
            status["conditions"] = [{"type": "Offline", "status": "True", "lastTransitionTime": self._offline}]
        short = [
            {"group": ref.group, "kind": ref.kind, "namespace": ref.namespace, "name": ref.name,
             "replicas": len(copy.pods)}
            for ref, copy in self.copies.items() if len(copy.pods) < copy.wanted and ref.kind != AUTOSCALER
        ]  # fmt: skip
        if short:
            status["shortages"] = short
        known = next(one for one in self._api.of(CLUSTERS).stored.values() if one["metadata"]["name"] == self.name)
        spec = {"taints": list(self.taints), "unschedulable": self.cordoned}
        if known.get("status") != status or known.get("spec") != spec:
            self._api.put(CLUSTERS, {**known, "spec": spec, "status": status})

    def _shows(self, phase: str) -> None:
        self._phase = phase
        self._offline = self._now() if phase == "Unreachable" else ""
        self.tell()

    def _each_facts(self) -> None:
        self._after(FACTS, self._each_facts)
        if self.power and self._phase == "Ready" and self._boots_until < asyncio.get_running_loop().time():
            self.tell()

    def _said(self, ref: Ref) -> int:
        return self._stale.get(ref, self.ready(ref))

    def _report(self, ref: Ref, found: MemberStatus | None = None) -> None:
        """Update the Placement's status."""
        home = placement_key(ref)
        placement = self._api.of(placement_resource(ref)).stored.get(home)
        if placement is None or not self.power:
            return
        copy = self.copies.get(ref)
        if found is None and copy is not None:
            found = MemberStatus(APPLIED, copy.uid, "", copy.generation, copy.observed, status=self._status(ref, copy))
        status = status_with(placement, {self.name: found}, self._now())
        if status != placement.get("status"):
            self._api.put(placement_resource(ref), {**placement, "status": status})

    def _status(self, ref: Ref, copy: Copy) -> Object:
        if ref.kind == JOB:
            over = copy.done >= copy.completions
            condition = {"type": "Complete", "status": "True", "lastTransitionTime": self._now()}
            return {"succeeded": copy.done, **({"conditions": [condition]} if over else {"active": copy.wanted})}
        if ref.kind == AUTOSCALER:
            scaled = self.copies.get(Ref("apps", "Deployment", ref.namespace, ref.name))
            if scaled is None or scaled.scaled is None:
                return {"desiredReplicas": 0}
            conditions = [{"type": "ScaledToZero", "status": str(scaled.scaled == 0)}]
            return {"desiredReplicas": scaled.scaled, "lastScaleTime": self._now(), "conditions": conditions}
        return {"replicas": copy.wanted, "readyReplicas": self._said(ref), "observedGeneration": copy.generation}

    def _forget_dead(self, ref: Ref, left: int | None) -> None:
        """Stop counting Pods known to be dead as undetected losses, and cap the rest at `left`."""
        if self.nodes or ref not in self._stale:
            self.died.pop(ref, None)
        elif left is not None and ref in self.died:
            self.died[ref] = (min(left, self.died[ref][0]), self.died[ref][1])

    # Propagation from the federation.

    def on_placement(self, placement: Object) -> None:
        """Handle a Placement that references this cluster."""
        template = placement["spec"]["template"]
        ref = Ref(template["apiVersion"].rpartition("/")[0], template["kind"], template["namespace"], template["name"])
        self._after(0.05 + self._chance.random(), lambda: self.look(ref))

    def look(self, ref: Ref) -> None:
        """Run one sync step for an object."""
        now = asyncio.get_running_loop().time()
        placement = self._api.of(placement_resource(ref)).get(placement_key(ref))
        if placement is None or not self.power or self._phase == "Unreachable":
            return
        part, copy = cluster_assignment(placement, self.name), self.copies.get(ref)
        if any(one.why == EVICTED for one in part.tombstones) and self._back_at + SPARED > now:
            self._after(self._back_at + SPARED - now + 0.01, lambda: self.look(ref))
            return
        for one in part.tombstones:
            if copy is not None and copy.uid == one.uid:
                self._forget_dead(ref, None)
                self._check_removal(ref, "before")
                del self.copies[ref]
                self.died.pop(ref, None)
                self._stale.pop(ref, None)
                copy = None
                self._check_removal(ref, f"{self.name} deletes its copy: {one.why}")
                self._fill()
            self._report(ref, MemberStatus(GONE, one.uid))
        if part.assignment is None:
            return
        given = part.assignment
        if copy is None:
            copy = self.copies[ref] = Copy(part.uid, completions=given.completions or 0)
            copy.wanted = given.initial if given.replicas is None else given.running  # type: ignore[assignment]
            copy.wanted = 1 if copy.wanted is None else copy.wanted
        if copy.uid != part.uid:
            return
        if given.replicas is None and not copy.autoscaled:
            copy.wanted = max(copy.wanted, given.initial or 0)
        copy.autoscaled, copy.observed = given.replicas is None, part.generation or 0
        if given.replicas is None and (given.least or 0) > copy.wanted:
            copy.wanted = given.least or 0
        elif given.replicas is None and not copy.wanted and copy.scaled != 0:
            copy.wanted = given.initial or 0
        if given.replicas is not None and given.running != copy.wanted:
            copy.generation += 1
            self._forget_dead(ref, None)
            self._check_removal(ref, "before")
            before, copy.wanted = copy.wanted, given.running or 0
            self._run_pods(ref, copy)
            self._forget_dead(ref, copy.wanted)
            self._check_removal(ref, f"{self.name} is scaled from {before} to {copy.wanted}")
        elif len(copy.pods) != copy.wanted:
            self._run_pods(ref, copy)
        self._report(ref)

    # Pods.

    def _run_pods(self, ref: Ref, copy: Copy) -> None:
        if ref.kind == AUTOSCALER:
            return
        now = asyncio.get_running_loop().time()
        if len(copy.pods) > copy.wanted:  # unready Pods are removed first
            copy.pods = sorted(copy.pods)[: copy.wanted]
            if ref in self._stale:
                self._stale[ref] = min(self._stale[ref], copy.wanted)
            self._fill()
        lacking = copy.wanted - len(copy.pods)
        for _ in range(lacking if ref.kind == JOB else min(lacking, self.capacity - self._used())):
            seconds = self._chance.uniform(1, 20)
            copy.pods.append(now + seconds if self._boots_until <= now and self.nodes else NEVER)
            self._after(seconds + 0.001, lambda: self._on_pod_ready(ref, copy))

    def _on_pod_ready(self, ref: Ref, copy: Copy) -> None:
        """Mark a Pod as ready, or as succeeded for a Job."""
        if self.copies.get(ref) is not copy or not self.power:
            return
        if ref.kind == JOB and copy.done < copy.completions:
            now = asyncio.get_running_loop().time()
            over = [one for one in copy.pods if one <= now]
            self.succeeded[copy.uid] += min(len(over), copy.completions - copy.done)
            copy.done = min(copy.completions, copy.done + len(over))
            copy.pods = [one for one in copy.pods if one > now]
            copy.wanted = min(copy.wanted, copy.completions - copy.done)
            self._run_pods(ref, copy)
        self._report(ref)

    def _used(self) -> int:
        """
        Return the used capacity. Job Pods are excluded, because a Job that waited for capacity would never finish.
        """
        return sum(len(one.pods) for ref, one in self.copies.items() if ref.kind != JOB)

    def _fill(self) -> None:
        """Start pending Pods in freed capacity."""
        for ref, copy in list(self.copies.items()):
            if len(copy.pods) < copy.wanted:
                self._run_pods(ref, copy)

    def _after(self, seconds: float, act: Callable[[], object]) -> None:
        asyncio.get_running_loop().call_later(seconds, act)
