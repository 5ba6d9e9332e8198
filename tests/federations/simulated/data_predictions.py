"""What must hold for every application. It compares the processes, the files and the writes with the status alone."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import partial

from cluster.api.resources import PODS
from cluster.clock import unix_time
from cluster.machinery.objects import Object, labels_of
from cluster.machinery.timestamps import parse_time
from federation.failover.status.liveness import LEASE_SECONDS
from tests.fakes.member.controllers import JOBS
from tests.federations.simulated.data_nodes import GRACE_SECONDS
from tests.federations.simulated.data_properties import Story, ranges
from tests.federations.simulated.data_restic import Storage, is_among
from tests.federations.simulated.data_shapes import Shape
from tests.federations.simulated.data_sites import NAMESPACE, Site, Write

NOTICE_SECONDS = 75
"""The status knows of a fault after this long, and of one of a node GRACE_SECONDS later."""
REPORT_SECONDS = 3
"""How long it takes until the federation sees that a replica is not ready."""
LEASE_MEMORY = 60
"""For this long, a node that had no way to renew its lease may stop its Pods."""


class Predictions(Story):
    """Call `observe` every second, `read_status` just before the disaster, and `check_end` after it."""

    def __init__(self, sites: Mapping[str, Site], storage: Storage, writes: list[Write], shape: Shape) -> None:
        super().__init__(sites, writes, fencing=shape.fencing)
        self._storage, self._shape = storage, shape
        for site in sites.values():
            site.answers = partial(self._serves, site.name)
        self.has_federation, self._federation_seen = True, unix_time()
        self._seen, self._has_started = 0, True
        self._current: dict[str, set[int]] = defaultdict(set)
        """The acknowledged writes of each claim that no operation has called lost, and that no user has given up."""
        self.given_up: set[str] = set()
        self._pending = Counter[str]()
        """The further replicas that had no node when the status was read. It promises nothing about them."""
        self._promise: Object | None = None
        self._promised: dict[str, set[int]] = {}
        self._ready_time = unix_time()
        self._was_ready = False
        self._excused_until = -math.inf
        """Until then, the application may stop for a reason that is not the federation's."""
        self._stopped = ""
        """Set while a healthy application was stopped, and has not started again."""
        self.has_faults = False
        self.is_deleted = False
        """From a deletion until it is undone, there may be no status."""

    # What the generator tells.

    def changes(self) -> None:
        """The owner changes the application."""
        self._excused_until, self._ready_time = max(self._excused_until, unix_time() + 15), unix_time()
        self._was_ready = False

    def gives_up(self, claims: Iterable[str]) -> None:
        """The owner deletes claims. Their Pods may run for a while yet."""
        self.given_up.update(claims)
        for claim in self.given_up:
            self._current.pop(claim, None)

    def accepts_claims(self) -> None:
        self._current = defaultdict(set, {name: self._present(name) for name in self._current})

    def undone(self, owner: str) -> None:
        self.is_deleted = False
        self.changes()
        self.expect(self.owner == owner, f"the deletion was in {owner}, and is undone in {self.owner}")
        for claim, numbers in self._current.items():
            lost = [self._writes[number] for number in numbers - self._present(claim)]
            self.expect(not lost, f"the deletion is undone, and {claim} lacks {ranges(lost)}")

    def lasting_fault(self) -> None:
        """It may prevent a start that the federation had reason to expect."""
        self._stopped = ""

    # Every second.

    @property
    def is_ready(self) -> bool:
        """Whether all Pods run, in a site that is not lost. Without probes, one that renews its lease is not."""
        renews = self.fencing and not self._shape.has_probes and self.owner not in self._storage.cut_off_nodes
        return (self._sites[self.owner].is_connected or renews) and self._running() >= self._wanted()

    def _running(self, name: str = "") -> Counter[str]:
        site = self._sites[name or self.owner]
        processes = (each for each in site.processes() if each.is_ready and not each.is_frozen)
        return Counter(labels_of(each.pod)["app"] for each in processes if each.primary in ("", site.name))

    def _serves(self, name: str = "") -> bool:
        return self._running(name).keys() >= self._shape.needed()

    def _wanted(self) -> Counter[str]:
        """No failover replaces an application that still answers, so a dead node may leave it with fewer replicas."""
        if self._shape.has_probes and not all(each.has_power for each in self._sites[self.owner].machines.values()):
            return Counter(self._shape.pods().keys())
        return Counter({name: max(1, count - self._pending[name]) for name, count in self._shape.pods().items()})

    def _present(self, claim: str) -> set[int]:
        return self._current[claim].intersection(self._sites[self.owner].numbers(claim))

    def observe(self, status: Object) -> None:
        writes, self._seen = self._writes[self._seen :], len(self._writes)
        self._check_stop()
        self._tell_changes(status)
        before, self.status = self.status, status or self.status
        for write in writes:
            self._check_writer(write)
        if status.get("cluster") not in (None, "", self.owner):
            self.owner, self._has_started, self._was_ready = status["cluster"], False, False
        if (restore := status.get("lastRestore")) and restore["switchTime"] != _switch_time(before):
            self._check_stated_loss(restore)
        if self.has_federation:
            self._federation_seen = unix_time()
        elif unix_time() > self._federation_seen + LEASE_SECONDS + 1:
            self.expect(status.get("state") != "Protected", "the status is Protected without a controller manager")
        if self._serves() or not self.has_federation or self.is_deleted:
            self._ready_time = unix_time()
        if status.get("state") == "Protected" and unix_time() > self._ready_time + GRACE_SECONDS + NOTICE_SECONDS:
            self.expect(False, "the status is Protected, and the application does not run")
            self._ready_time = math.inf

    def _check_writer(self, write: Write) -> None:
        if write.site == self.owner:
            self._has_started = True
            if write.claim not in self.given_up:
                self._current[write.claim].add(write.number)
        elif self._has_started and self.fencing:
            self.expect(False, f"despite fencing, {write.site} and {self.owner} both write to {write.claim}")

    def _check_stated_loss(self, restore: Object) -> None:
        since = math.inf if restore["lossless"] else _seconds(restore["lostSince"], restore["replicaTime"])
        stated = "no write was lost" if restore["lossless"] else f"only writes after {restore['lostSince']} are lost"
        switched, point = parse_time(restore["switchTime"]).timestamp(), restore["requestedTime"]
        at = parse_time(point).timestamp() if point else None
        claims = restore["lostClaims"]
        for claim, numbers in self._current.items():
            lost = [self._writes[number] for number in numbers - self._present(claim)]
            unstated = [write for write in lost if write.time < since]
            self.expect(not unstated, f"the status says that {stated}, and {claim} lacks {ranges(unstated)}")
            is_asked = at is not None and (claim in claims or not claims)
            self.expect(self.has_faults or is_asked or not lost, f"without a fault, {claim} has lost {ranges(lost)}")
            later = [self._writes[number] for number in self._present(claim)]
            later = [write for write in later if is_asked and at < write.time < switched]
            self.expect(not later, f"after going back, {claim} has the later writes {ranges(later)}")
        self.accepts_claims()

    def _check_stop(self) -> None:
        site, now = self._sites[self.owner], unix_time()
        if not site.has_power or not all(self._can_renew(site, name) for name in site.machines):
            self._excused_until = max(self._excused_until, now + LEASE_MEMORY)
        was_ready, self._was_ready = self._was_ready, self._running() >= self._wanted()
        if self._was_ready:
            self._stopped = ""
        elif was_ready and now > self._excused_until:
            self._stopped = self.owner
            self.tell(f"  the healthy application is stopped in {self.owner}")

    def _can_renew(self, site: Site, node: str) -> bool:
        machine = site.machines[node]
        has_bucket = not (self._storage.is_down or is_among(node, self._storage.cut_off_nodes))
        has_federation = machine.is_connected and site.has_api and site.is_connected and self.has_federation
        return machine.has_power and (has_bucket or has_federation)

    # Around the disaster.

    def read_status(self) -> bool:
        """Return whether the application is Protected."""
        self.tell(f"$ federate status: {self.status['state']}, {self.status.get('prediction')}")
        if self.status["state"] == "Protected":
            self._promise = self.status["prediction"]
            pods = self._sites[self.owner].member.objects(PODS, NAMESPACE)
            self._pending.update(labels_of(pod).get("app") for pod in pods if not pod["spec"].get("nodeName"))
            since = _seconds(self._promise["since"], self._promise["source"] == "Replica")
            self._promised = {
                claim: {number for number in self._present(claim) if self._writes[number].time < since}
                for claim in self._current
            }
        return self._promise is not None

    @property
    def is_owed_a_start(self) -> bool:
        return bool(self._stopped) or (self._promise is not None and not self.is_ready)

    def check_end(self) -> None:
        self.expect(not self._stopped, f"a healthy application was stopped in {self._stopped}, and no copy has started")
        self._check_job()
        if self._promise is None:
            return
        self.expect(self.is_ready, "the status was Protected, and the application has not become ready")
        for claim, numbers in self._promised.items() if self.is_ready else ():
            lost = [self._writes[number] for number in numbers.difference(self._sites[self.owner].numbers(claim))]
            self.expect(
                not lost, f"the status was Protected since {self._promise['since']}, and {claim} lacks {ranges(lost)}"
            )

    def _check_job(self) -> None:
        """Every history waits for the Job before its first event."""
        runs = [site.name for site in self._sites.values() for pod in site.started if labels_of(pod)["app"] == "setup"]
        self.expect(len(runs) == self._shape.has_job, f"the Job has run in {runs}")
        if runs and self.is_ready:
            self.expect(self._sites[self.owner].member.get(JOBS, "setup", NAMESPACE), f"{self.owner} lacks the Job")


def _switch_time(status: Object) -> str:
    return (status.get("lastRestore") or {}).get("switchTime", "")


def _seconds(time: str, is_replica: object) -> float:
    return parse_time(time).timestamp() - REPORT_SECONDS * bool(is_replica)
