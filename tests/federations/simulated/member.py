"""
A cluster of which there is nothing but numbers: Pods that start when they like to, machines that lose power, and what
the federation hears of both.

Placements tell it what to run, as `federation.controllers.member_sync` tells real ones, and it says there what it has.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from federation.api.refs import Ref, placement_key, placement_resource
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.controllers.assignments import APPLIED, GONE, cluster_assignment
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.member_sync.status_reporter import status_with
from federation.placement.record import EVICTED
from tests.federations.simulated.api import SimulatedApi

JOB, AUTOSCALER = "Job", "HorizontalPodAutoscaler"
DOUBT, LOSS, RETURN = 4.0, 11.0, 2.0
"""Seconds until the federation takes it for Suspect, for Unreachable, and for Ready again."""
START = 15.0
"""Seconds without power at least."""
BOOT = 20.0
"""Seconds after which a cluster that has power again knows that its Pods have died."""
MISSED = 40.0
"""Seconds until a cluster knows that its nodes, and with them its Pods, are gone."""
SPARED = 5.0
"""Seconds for which it keeps what was evicted while it was away."""
FACTS = 30.0
HEARD = 2.0
"""Seconds after which the federation knows that a Pod is ready."""
NEVER = float("inf")


@dataclass
class Copy:
    """One workload in it. Pods are the moments at which they are ready."""

    uid: str
    wanted: int = 0
    pods: list[float] = field(default_factory=list)
    generation: int = 1
    observed: int = 1
    autoscaled: bool = False
    completions: int = 0
    done: int = 0
    scaled: int | None = None
    """What an autoscaler decided last."""


class SimulatedMember:
    """
    Args:
        rooms: Pods that it can run.
        judge: told before and after whatever the federation takes away: the workload and what it is called.
    """

    def __init__(
        self,
        name: str,
        api: SimulatedApi,
        chance: random.Random,
        now: Callable[[], str],
        judge: Callable[[Ref, str], None],
        rooms: int,
    ) -> None:
        self.name, self.rooms, self._api, self._chance, self._now, self._judge = name, rooms, api, chance, now, judge
        self.copies: dict[Ref, Copy] = {}
        self.power = True
        self.succeeded: Counter[str] = Counter()
        """Pods of Jobs, by the template's uid."""
        self.died: dict[Ref, tuple[int, float]] = {}
        """Ready Pods that were lost with the machines, and when."""
        self._boots_until = self._dark_since = -1.0
        self._back_at = -SPARED
        self.nodes, self._idle_since = True, -MISSED - HEARD
        self._stale: dict[Ref, int] = {}
        """What it still says of Pods that died with its machines."""
        self._phase, self._offline = "Ready", ""
        self.taints: list[Object] = []
        self.cordoned = False
        metadata = {"name": name, "labels": {"name": name}}
        self._api.put(CLUSTERS, {"apiVersion": CLUSTERS.api_version, "kind": "Cluster", "metadata": metadata})
        self.tell()
        self._each_facts()

    # --- what is true

    def ready(self, ref: Ref) -> int:
        now = asyncio.get_running_loop().time()
        copy = self.copies.get(ref)
        if copy is None or not self.power or not self.nodes or self._boots_until > now:
            return 0
        return sum(one <= now for one in copy.pods)

    @property
    def says_old_news(self) -> bool:
        """It has only just died, or does not know yet that its Pods have."""
        now = asyncio.get_running_loop().time()
        if self.power:
            return self._boots_until > now - HEARD or bool(self._stale)
        return self._dark_since > now - LOSS - HEARD

    def known_ready(self, ref: Ref) -> int:
        """Those that are ready for so long that the federation may know."""
        now, copy = asyncio.get_running_loop().time(), self.copies.get(ref)
        return sum(one <= now - HEARD for one in copy.pods) if copy is not None and self.ready(ref) else 0

    def lacks_room(self, ref: Ref) -> bool:
        copy = self.copies.get(ref)
        return copy is not None and len(copy.pods) < copy.wanted

    def lately_lost(self, ref: Ref, seconds: float) -> int:
        """Ready Pods that died so lately that nobody can know."""
        count, when = self.died.get(ref, (0, -NEVER))
        return count if when + seconds > asyncio.get_running_loop().time() else 0

    # --- what happens to it

    def lose_power(self) -> None:
        now = asyncio.get_running_loop().time()
        for ref in self.copies:
            if ref not in self._stale:
                self._stale[ref], self.died[ref] = self._said(ref), (self.ready(ref), now)
        self.power, self._dark_since = False, now
        self._after(DOUBT, lambda: self.power or self._shows("Suspect"))
        self._after(LOSS, lambda: self.power or self._shows("Unreachable"))

    def lose_nodes(self) -> None:
        """Its masters stay, and take a while to miss them."""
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
            self._say(ref)

    def get_nodes(self) -> None:
        """Not before it has missed them: nobody could know that Pods have died."""
        left = self._idle_since + MISSED + HEARD - asyncio.get_running_loop().time()
        if left > 0:
            self._after(left, self.get_nodes)
        elif not self.nodes:
            self.nodes = True
            self._stale.clear()
            for ref, copy in self.copies.items():
                copy.pods = []
                self._run_pods(ref, copy)
                self._say(ref)

    def get_power(self) -> None:
        """Its machines take a while to start: nobody overlooks that they were away."""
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
            self.hear(placement)

    def _booted(self) -> None:
        if self.power and self._boots_until <= asyncio.get_running_loop().time():
            self._stale.clear()
            for ref, copy in self.copies.items():
                copy.pods = []
                self._run_pods(ref, copy)
                self._say(ref)

    def autoscale(self, ref: Ref, count: int) -> None:
        """Its autoscaler decides."""
        copy = self.copies.get(ref)
        if self.power and copy is not None and copy.autoscaled and count != copy.wanted:
            copy.wanted, copy.scaled = count, count
            self._run_pods(ref, copy)
            self._say(ref)
            self._say(Ref("autoscaling", AUTOSCALER, ref.namespace, ref.name))

    # --- what the federation hears of it

    def tell(self) -> None:
        """Its Cluster, as the federation's membership writes it."""
        used = self._used()
        free = max(0, self.rooms - used) if self.nodes else 0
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

    def _say(self, ref: Ref, found: MemberStatus | None = None) -> None:
        """In the Placement's status."""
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
            return {"desiredReplicas": scaled.scaled, "lastScaleTime": self._now()}
        return {"replicas": copy.wanted, "readyReplicas": self._said(ref), "observedGeneration": copy.generation}

    def _forget_dead(self, ref: Ref, left: int | None) -> None:
        """What it knows to be dead is nobody's loss any more; of the rest so many are left."""
        if self.nodes or ref not in self._stale:
            self.died.pop(ref, None)
        elif left is not None and ref in self.died:
            self.died[ref] = (min(left, self.died[ref][0]), self.died[ref][1])

    # --- what the federation does to it

    def hear(self, placement: Object) -> None:
        """Of a Placement that names it."""
        template = placement["spec"]["template"]
        ref = Ref(template["apiVersion"].rpartition("/")[0], template["kind"], template["namespace"], template["name"])
        self._after(0.05 + self._chance.random(), lambda: self.look(ref))

    def look(self, ref: Ref) -> None:
        """One step of what a Placement wants of it."""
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
                self._judge(ref, "before")
                del self.copies[ref]
                self.died.pop(ref, None)
                self._stale.pop(ref, None)
                copy = None
                self._judge(ref, f"{self.name} deletes its copy: {one.why}")
                self._fill()
            self._say(ref, MemberStatus(GONE, one.uid))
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
        elif given.replicas is None and not copy.wanted:
            copy.wanted = given.initial or 0
        if given.replicas is not None and given.running != copy.wanted:
            copy.generation += 1
            self._forget_dead(ref, None)
            self._judge(ref, "before")
            before, copy.wanted = copy.wanted, given.running or 0
            self._run_pods(ref, copy)
            self._forget_dead(ref, copy.wanted)
            self._judge(ref, f"{self.name} is scaled from {before} to {copy.wanted}")
        elif len(copy.pods) != copy.wanted:
            self._run_pods(ref, copy)
        self._say(ref)

    # --- Pods

    def _run_pods(self, ref: Ref, copy: Copy) -> None:
        if ref.kind == AUTOSCALER:
            return
        now = asyncio.get_running_loop().time()
        if len(copy.pods) > copy.wanted:  # who is not ready goes first
            copy.pods = sorted(copy.pods)[: copy.wanted]
            if ref in self._stale:
                self._stale[ref] = min(self._stale[ref], copy.wanted)
            self._fill()
        lacking = copy.wanted - len(copy.pods)
        for _ in range(lacking if ref.kind == JOB else min(lacking, self.rooms - self._used())):
            seconds = self._chance.uniform(1, 20)
            copy.pods.append(now + seconds if self._boots_until <= now and self.nodes else NEVER)
            self._after(seconds + 0.001, lambda: self._went_on(ref, copy))

    def _went_on(self, ref: Ref, copy: Copy) -> None:
        """A Pod is ready; of a Job, it has succeeded."""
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
        self._say(ref)

    def _used(self) -> int:
        """Pods of Jobs need no room: one that waits for some would never end."""
        return sum(len(one.pods) for ref, one in self.copies.items() if ref.kind != JOB)

    def _fill(self) -> None:
        """Pods that found no room start where others have ended."""
        for ref, copy in list(self.copies.items()):
            if len(copy.pods) < copy.wanted:
                self._run_pods(ref, copy)

    def _after(self, seconds: float, act: Callable[[], object]) -> None:
        asyncio.get_running_loop().call_later(seconds, act)
