"""Checks that the status is true: what `Protected` has promised, and what a restore says that it has lost."""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import partial

from cluster.clock import unix_time
from cluster.machinery.objects import Object
from federation.applications.status.liveness import LEASE_SECONDS
from tests.fakes.member.controllers import JOBS
from tests.federations.simulated.data_nodes import GRACE_SECONDS
from tests.federations.simulated.data_protection import HOME
from tests.federations.simulated.data_restic import is_among
from tests.federations.simulated.data_sites import NAME, NAMESPACE, Site, Write, workload_of
from tests.federations.simulated.generator.story import Promotion, Story, ranges, seconds_of

NOTICE_SECONDS = 75
"""The status knows of a fault after this long, and of one of a node GRACE_SECONDS later."""
REPORT_SECONDS = 3
"""How long it takes until the federation sees that a replica is not ready, or that a namespace has switched."""
LEASE_MEMORY = 60
"""For this long, a node that had no way to renew its lease may stop its Pods."""


class Predictions:
    """Call `observe` every second, `read_status` just before a disaster, and `check_end` after it."""

    def __init__(self, story: Story) -> None:
        self._story, self._sites, self._shape, self._expect = story, story.sites, story.shape, story.expect
        for site in self._sites.values():
            site.answers = partial(self._serves, site.name)
        self._current: dict[str, set[int]] = defaultdict(set)
        """The acknowledged writes of each claim that no operation has called lost, and that no user has given up."""
        for write in story.writes:
            self._current[write.claim].add(write.number)
        self.given_up: set[str] = set()
        self.is_job_forgotten = False
        """Whether the Job was applied to a new federation while the site in which it had run was lost."""
        self.has_hidden_damage = False
        """Whether a backup is damaged. Only a daily check or a restore notices that."""
        self._destroyed: set[str] = set()
        """The claims that have lost their files, and were neither restored nor accepted."""
        self._switches: dict[str, str] = defaultdict(str)
        self._pending = Counter[str]()
        """The further replicas that had no node when the status was read. It promises nothing about them."""
        self._promised: dict[str, set[int]] | None = None
        self._ready_time = self._federation_seen = unix_time()
        self._was_ready, self._seconds_apart = False, 0
        self._excused_until = -math.inf
        """Until then, the application may stop for a reason that is not the federation's."""
        self._stopped = ""
        """Set while a healthy application was stopped, and has not started again."""

    # What the events tell.

    def changes(self) -> None:
        """The owner changes the application."""
        self._excused_until, self._ready_time = max(self._excused_until, unix_time() + 15), unix_time()
        self._was_ready = False

    def gives_up(self, claims: Iterable[str]) -> None:
        """The owner deletes claims. Their Pods may run for a while yet."""
        self.given_up.update(claims)
        for claim in self.given_up:
            self._current.pop(claim, None)

    def destroys(self, claim: str) -> None:
        self._destroyed.add(claim)

    def accepts_claims(self, claims: Iterable[str] | None = None) -> None:
        for claim in list(self._current if claims is None else claims):
            self._current[claim] = self._present(claim)
            self._destroyed.discard(claim)

    def check_all_writes(self, context: str) -> None:
        for claim in self._current.keys() - self._destroyed:
            self._expect(not (lost := self._lost(claim)), f"{context}, {claim} lacks writes: {ranges(lost)}")

    def lasting_fault(self) -> None:
        """It may prevent a start that the federation had reason to expect."""
        self._stopped = ""

    # Every second.

    @property
    def _owner(self) -> Site:
        return self._sites[self._story.owner]

    @property
    def is_ready(self) -> bool:
        """Whether all Pods run, in a site that is not lost. Without probes, one that renews its lease is not."""
        shape, owner = self._shape, self._owner
        renews = shape.is_fenced and not shape.is_probed and owner.name not in self._story.bucket.cut_off_nodes
        return (owner.is_connected or renews) and self._running(owner) >= self._wanted()

    @property
    def has_ready_pods(self) -> bool:
        return self._serves(self._story.owner)

    def _running(self, site: Site) -> Counter[str]:
        processes = (each for each in site.processes() if each.is_ready and not each.is_frozen)
        return Counter(workload_of(each.pod) for each in processes if each.primary in ("", site.name))

    def _serves(self, name: str) -> bool:
        return self._running(self._sites[name]).keys() >= self._shape.needed()

    def _wanted(self) -> Counter[str]:
        """
        No failover replaces an application that still serves, so a dead node may leave it with fewer replicas.

        Without the API, the Pods of a node that has returned do not start either. A site that another tenant crowds
        only has to have room for one replica of a Deployment.
        """
        shape, pods = self._shape, self._shape.pods()
        if not (self._owner.has_api and all(each.has_power for each in self._owner.machines.values())):
            needed = shape.paths().values() or shape.needed()  # an Ingress answers without the other workloads
            pods = {name: 1 if shape.is_probed else pods[name] for name in needed}
            pods |= {NAME: 2} if shape.is_quorum else {}
        if "web" in pods and self._owner.nodes.is_crowded:
            pods["web"] = 1
        return Counter({name: max(1, count - self._pending[name]) for name, count in pods.items()})

    def _present(self, claim: str) -> set[int]:
        return self._current[claim].intersection(self._owner.numbers(claim))

    def _lost(self, claim: str) -> list[Write]:
        return [self._story.writes[number] for number in self._current[claim] - self._present(claim)]

    def observe(self, parts: Mapping[str, Object]) -> None:
        """`parts` has the status of each namespace that has one now."""
        story, now = self._story, unix_time()
        self._was_ready &= story.owner == story.previous_owner
        self._check_stop()
        for write in () if story.is_recovering else story.new_writes:
            if write.site == story.previous_owner and write.claim not in self.given_up:
                self._current[write.claim].add(write.number)
        # The store may have been restored before the status could tell of a failover.
        if not story.status["lastRestore"] and f"{story.previous_owner} may have writes" in story.status["message"]:
            for claim, numbers in self._current.items():
                numbers -= {write.number for write in self._lost(claim) if write.site == story.previous_owner}
        for promotion in story.new_promotions:
            if promotion.site == story.owner == story.previous_owner:
                self._check_promotion(promotion)
        for namespace, status in parts.items():
            restore, is_there = status["lastRestore"], status["cluster"] == story.owner
            if restore and is_there and restore["switchTime"] > self._switches[namespace]:
                self._switches[namespace] = restore["switchTime"]
                self._check_stated_loss(namespace, restore)
        self._check_group(parts)
        is_protected = parts.get(NAMESPACE, {}).get("state") == "Protected"
        if story.has_federation or story.is_recovering:
            self._federation_seen = now
        elif now > self._federation_seen + LEASE_SECONDS + 1:
            self._expect(not is_protected, "the status is Protected without a controller manager")
        if self._serves(story.owner) or not story.has_federation or story.is_deleted:
            self._ready_time = now
        if is_protected and now > self._ready_time + GRACE_SECONDS + NOTICE_SECONDS:
            self._expect(False, "the status is Protected, and the application does not run")
            self._ready_time = math.inf

    def _check_group(self, parts: Mapping[str, Object]) -> None:
        operations = {each["operation"]["name"] for each in parts.values() if each["group"] and each["operation"]}
        is_apart = len({each["cluster"] for each in parts.values() if each["cluster"]}) > 1 and not operations
        is_wrong = (is_apart or len(operations) > 1) and not self._story.is_recovering
        self._seconds_apart = self._seconds_apart + 1 if is_wrong else 0
        self._expect(self._seconds_apart <= REPORT_SECONDS, "the group is in two sites, or has several operations")

    def _check_promotion(self, promotion: Promotion) -> None:
        """The loss is within what the claim's annotation says. `Protected` promises nothing about it."""
        lost = [] if (claim := promotion.claim) in self._destroyed else self._lost(claim)
        unstated = [write for write in lost if write.time < promotion.complete_until]
        self._expect(not unstated or self._story.has_wrong_clocks, f"the replica of {claim} lacks {ranges(unstated)}")
        for numbers in (self._current[claim], (self._promised or {}).get(claim, set())):
            numbers.difference_update(write.number for write in lost)

    def _check_stated_loss(self, namespace: str, restore: Object) -> None:
        story, named = self._story, restore["lostClaims"]
        since = math.inf if restore["lossless"] else _seconds(restore["lostSince"], restore["replicaTime"])
        stated = "no write was lost" if restore["lossless"] else f"only writes after {restore['lostSince']} are lost"
        switched, at = seconds_of(restore["switchTime"]), seconds_of(restore["requestedTime"])
        claims = {claim for claim in self._current if self._shape.namespace_of(claim) == namespace}
        claims -= self._destroyed.difference(named) if at and named else set()  # `--claim` leaves them as they are
        for claim in sorted(claims):
            unstated = [write for write in self._lost(claim) if write.time < since]
            self._expect(not unstated, f"the status says that {stated}, and {claim} lacks writes: {ranges(unstated)}")
            is_asked, lost = at and (claim in named or not named), self._lost(claim)
            self._expect(story.has_faults or is_asked or not lost, f"without a fault, {claim} has lost {ranges(lost)}")
            later = [story.writes[number] for number in self._present(claim)]
            if claim == HOME and all(write.time > since for write in later):
                continue  # a program has created it since
            later = [write for write in later if is_asked and at < write.time < switched]
            self._expect(not later, f"after going back, {claim} has later writes: {ranges(later)}")
        self.accepts_claims(claims)

    def _check_stop(self) -> None:
        site, now = self._owner, unix_time()
        if not site.has_power or not all(self._can_renew(site, name) for name in site.machines):
            self._excused_until = max(self._excused_until, now + LEASE_MEMORY)
        was_ready, self._was_ready = self._was_ready, self._running(site) >= self._wanted()
        if self._was_ready:
            self._stopped = ""
        elif was_ready and now > self._excused_until:
            self._stopped = site.name
            self._story.tell(f"  the healthy application is stopped in {site.name}")

    def _can_renew(self, site: Site, node: str) -> bool:
        machine, bucket = site.machines[node], self._story.bucket
        has_bucket = not (bucket.is_down or is_among(node, bucket.cut_off_nodes))
        has_federation = machine.is_connected and site.has_api and site.is_connected and self._story.has_federation
        return machine.has_power and (has_bucket or has_federation)

    # Around a disaster.

    def read_status(self) -> bool:
        """Return whether the application is Protected."""
        story = self._story
        story.tell(f"$ federate status: {story.status['state']}, {story.status.get('prediction')}")
        if story.status["state"] != "Protected":
            return False
        self._pending.update(workload_of(pod) for pod in self._owner.pods() if not pod["spec"].get("nodeName"))
        self._promised = {}
        for claim in () if self.has_hidden_damage else self._current:
            promise = story.parts[self._shape.namespace_of(claim)]["prediction"]
            # The message states the time of a claim on a missing node.
            older = re.search(rf" {claim} \(([0-9T:-]+Z)\)", promise["message"])
            since = _seconds(older[1] if older else promise["since"], promise["source"] == "Replica")
            self._promised[claim] = {number for number in self._present(claim) if story.writes[number].time < since}
        return True

    @property
    def is_owed_a_start(self) -> bool:
        return bool(self._stopped) or (self._promised is not None and not self.is_ready)

    def check_end(self) -> None:
        self._expect(
            not self._stopped, f"a healthy application was stopped in {self._stopped}, and no copy has started"
        )
        self._check_job()
        if self._promised is not None:
            self._expect(self.is_ready, "the status was Protected, and the application has not become ready")
            for claim, numbers in self._promised.items() if self.is_ready else ():
                lost = [self._story.writes[number] for number in numbers.difference(self._owner.numbers(claim))]
                self._expect(not lost, f"the status was Protected, and {claim} lacks earlier writes: {ranges(lost)}")
        self._promised, self._pending = None, Counter()

    def _check_job(self) -> None:
        """Every history waits for the Job before its first event."""
        runs = [site.name for site in self._sites.values() for pod in site.started if workload_of(pod) == "setup"]
        is_repeated = self.is_job_forgotten and len(runs) > 1
        self._expect(len(runs) == self._shape.has_job or is_repeated, f"the Job has run in {runs}")
        if runs and self.is_ready:
            self._expect(self._owner.member.get(JOBS, "setup", NAMESPACE), f"{self._owner.name} lacks the Job")


def _seconds(time: str, is_replica: object) -> float:
    return seconds_of(time) - REPORT_SECONDS * bool(is_replica)
