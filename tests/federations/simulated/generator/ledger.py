"""
Checks that one site writes, that a failover has a cause, and that each write of the database is kept or reported.

With replicated claims, one node writes to each, and the loss of a node promotes either its replicas or another site.
"""

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.api.resources import NODES
from cluster.api.storage.replicas import Reason, survival_of
from cluster.clock import unix_time
from cluster.machinery.objects import Object
from tests.federations.simulated.data_protection import HOME
from tests.federations.simulated.data_restic import Snapshot
from tests.federations.simulated.data_sites import CLAIM, FILE, QUORUM, Site, Write, numbers_in
from tests.federations.simulated.generator.story import Story, ranges, seconds_of

NOTICE_SECONDS = 20
"""How long a probe can be out of date, or a site that has returned can keep its old database running."""
COPY_SECONDS = 5
"""A status with an older copy of the standby may come from a restored store."""
PREFERENCE_SECONDS = 15
"""A failover takes the standby's copy of a lost claim even if a backup is this much newer."""


class Loss(NamedTuple):
    """A period whose writes the status has called missing."""

    since: float
    until: float
    site: str = ""
    """Empty for all sites."""

    def covers(self, write: Write) -> bool:
        """The status gives whole seconds."""
        return self.site in ("", write.site) and self.since <= write.time < self.until + 1


@dataclass
class Death:
    """A node without power or network, in a site in which nothing else has gone wrong since shortly before."""

    node: str
    claims: set[str]
    """Those that the application needs."""
    would_survive: bool
    """Whether the condition of each of its claims has said so."""
    promoted: set[str] = field(default_factory=set)
    has_failed_over: bool = False


def _would_survive(claim: Object) -> bool:
    survival = survival_of(claim)
    return survival is not None and survival.reason == Reason.REPLICATED


def numbers_of(snapshot: Snapshot) -> set[int]:
    return {number for path, data in snapshot.files.items() if path.endswith(FILE) for number in numbers_in(data)}


class Ledger:
    """Call `observe` every second, `check_copies` at any time, and `check_end` when all trouble is over."""

    def __init__(self, story: Story) -> None:
        self._story, self._sites, self._expect = story, story.sites, story.expect
        self.has_maintenance: set[str] = set()
        self._has_started = True
        self._troubled: dict[str, float] = defaultdict(lambda: -math.inf)
        """When each site last had a fault."""
        self._silent: dict[str, float] = defaultdict(lambda: -math.inf)
        """When the application last did not answer in each site."""
        self._copy_time, self._restore = "", None
        self._restores: dict[str, Loss] = {}
        self._unmerged: dict[tuple[str, str], Loss] = {}
        self._destroyed: set[int] = set()
        self._excused: set[int] = set()
        """The writes whose disk was destroyed when no backup had them."""
        self._accepted: set[int] = set()
        """The writes of a lost volume whose replacement the operator has accepted. Their copies must stay."""
        self._given_up: set[int] = set()
        """The writes that the owner has deleted, or has undone by going back in time."""
        self._emptied: dict[str, float] = defaultdict(lambda: -math.inf)
        """When each site last lost the database's volume."""
        self._damaged: dict[str, float] = defaultdict(lambda: -math.inf)
        """When each site last lost any volume."""
        self._requested = self._moved = self._origin_began = -math.inf
        """When a restore on request and a move last ran, and when the current data began."""
        self._promotions: list[Loss] = []
        self._deaths: dict[str, Death] = {}
        """By site."""

    # What the events tell.

    def trouble(self, *names: str) -> None:
        self._troubled |= dict.fromkeys(names, unix_time())
        self._deaths = {name: death for name, death in self._deaths.items() if name not in names}

    def was_troubled(self, name: str) -> bool:
        return self._troubled[name] > unix_time() - NOTICE_SECONDS

    @property
    def has_lost_volume(self) -> bool:
        """Whether the database still runs on the replacement of a lost volume."""
        return self._emptied[self._story.owner] > self._origin_began

    def accepts_claims(self) -> None:
        """The operator has chosen to continue on the replacement of a lost volume."""
        if self.has_lost_volume:
            self._accepted |= self._destroyed
        self._origin_began = unix_time()

    def destroys(self, site: Site, claim: str) -> None:
        self._destroyed.update(site.numbers(claim))
        self._damaged[site.name] = unix_time()
        if claim == CLAIM and site.name == self._story.owner:
            self._emptied[site.name] = unix_time()
        self.trouble(site.name)
        self.loses_copies()

    def loses_copies(self) -> None:
        """Call this when a fault has destroyed a disk or a backup."""
        self._excused |= self._destroyed - self._backed_up(good_only=True)

    def gives_up_all(self) -> None:
        self._given_up.update(range(len(self._story.writes)))

    # Every second.

    def observe(self) -> None:
        story = self._story
        for site in self._sites.values():
            has_nodes = not story.bucket.silent_nodes & site.machines.keys() and not site.nodes.without_runtime
            is_known = story.has_federation and (story.has_credential or site.name != "east")
            is_reachable = site.has_power and site.has_api and site.is_connected and not site.member.behaves.latency
            death = self._only_death(site) if story.shape.replicated_claims and is_known and is_reachable else None
            if not (has_nodes and is_known and is_reachable):
                self.trouble(site.name)
            self._deaths |= {site.name: death} if death else {}
            if not (site.answers() and site.is_connected):
                self._silent[site.name] = unix_time()
        self._read(story.status)
        self._check_standby(story.status.get("standby"))
        for write in sorted(story.new_writes, key=lambda write: write.site != story.owner):
            self._check_writer(write)
        if story.shape.replicated_claims:
            self._check_replicas()

    def _only_death(self, site: Site) -> Death | None:
        """Return the one that continues or has just happened, unless another node has a fault too."""
        cordoned = {name for name in site.machines if site.member.get(NODES, name)["spec"].get("unschedulable")}
        faulty = (self._story.bucket.silent_nodes & site.machines.keys()) | site.nodes.without_runtime | cordoned
        if len(faulty) != 1 or ((machine := site.machines[node := min(faulty)]).has_power and machine.has_peers):
            self._deaths.pop(site.name, None)
            return None
        if self.was_troubled(site.name) or site.name != self._story.owner or self._story.status["operation"]:
            return death if (death := self._deaths.get(site.name)) and death.node == node else None
        used = {each["name"] for part in self._story.parts.values() for each in part["claims"]}
        claims = {name for name in used & site.claims().keys() if site.node_of(name) == node and self._is_needed(name)}
        return Death(node, claims, all(_would_survive(site.claim(name)) for name in claims))

    def _is_needed(self, claim: str) -> bool:
        """Return whether the application is down without the claim."""
        shape = self._story.shape
        is_spare = (shape.is_quorum and claim.startswith(QUORUM)) or (shape.is_cache_optional and "cache" in claim)
        return not is_spare and claim != HOME

    def _check_replicas(self) -> None:
        story = self._story
        for site in self._sites.values():
            for process in (each for each in site.processes() if not each.is_frozen):
                for claim, folder in process.folders.items():
                    node, record = process.pod["spec"]["nodeName"], site.records().get(folder.name)
                    self._expect(not record or record.node == node, f"{node} writes to {claim}, which has left it")
        for promotion in story.new_promotions:
            since = -math.inf if story.has_wrong_clocks else promotion.complete_until
            self._promotions += [Loss(since, unix_time(), promotion.site)] * (promotion.claim == CLAIM)
            if death := self._deaths.get(promotion.site):
                death.promoted.add(promotion.claim)
        for name, death in self._deaths.items():
            if death.has_failed_over and death.claims:
                self._expect(not death.claims <= death.promoted, f"both the replicas in {name} and a copy are promoted")
                self._expect(
                    not death.would_survive, f"the application has left {name}, whose replicas could take over"
                )

    def _read(self, status: Object) -> None:
        story, restore = self._story, status.get("lastRestore")
        if restore not in (None, self._restore):
            self._restore = restore
            if not restore["requestedTime"] or CLAIM in (restore["lostClaims"] or [CLAIM]):
                self._origin_began = unix_time()
        if (status.get("operation") or {}).get("type") == "Restore":
            self._requested = unix_time()
        if (status.get("operation") or {}).get("type") == "Move":
            self._moved = unix_time()
        if story.owner != story.previous_owner:
            was_lost = self._emptied[story.previous_owner] > self._origin_began
            self._has_started, self._origin_began = False, unix_time()
            if was_lost and self._moved > unix_time() - NOTICE_SECONDS:  # the move has copied the replacement
                self._emptied[story.owner] = self._troubled[story.owner] = self._damaged[story.owner] = unix_time() + 1
        if restore and not restore["lossless"]:
            loss = Loss(*(seconds_of(restore[key]) for key in ("lostSince", "switchTime")))
            if restore["switchTime"] not in self._restores and restore["requestedTime"]:
                self._given_up.update(write.number for write in self._without(self._volume) if loss.covers(write))
            elif restore["switchTime"] not in self._restores:
                self._check_last_resort(restore)
            self._restores[restore["switchTime"]] = loss
        for kept in status.get("unmergedWrites", ()):
            period = Loss(seconds_of(kept["since"], -math.inf), seconds_of(kept["until"], unix_time()), kept["cluster"])
            self._unmerged[kept["cluster"], kept["since"]] = period

    @property
    def _volume(self) -> tuple[int, ...]:
        return self._sites[self._story.owner].volume

    def _check_standby(self, standby: Object | None) -> None:
        """When the status shows a new copy, the standby has one with all earlier writes of the current data."""
        story = self._story
        if not standby or not standby["time"] or standby["time"] == self._copy_time:
            return
        self._copy_time, time = standby["time"], seconds_of(standby["time"])
        if story.shape.is_quorum or story.is_deleted:
            return
        if story.status["state"] != "Protected" and all(claim["name"] != CLAIM for claim in story.status["claims"]):
            return  # its workload was deleted, and has left its Pods
        is_older = any(claim["name"] == CLAIM for claim in standby["olderClaims"])
        if len(story.status["claims"]) > 1 and (self.has_lost_volume or is_older):
            return  # the standby keeps its last good copy of this claim, and updates the others
        if time > unix_time() - COPY_SECONDS and not story.status["operation"] and self._emptied[story.owner] < time:
            current = self._volume
            earlier = sum(story.writes[number].time < time for number in current)
            copies = self._sites[standby["cluster"]].copies(schedule=story.status["name"])
            has_copy = any(len(copy) >= earlier and copy == current[: len(copy)] for copy in copies)
            self._expect(has_copy, f"the standby in {standby['cluster']} lacks its copy from {standby['time']}")

    def _check_last_resort(self, restore: Object) -> None:
        if source := restore["previousCluster"]:
            since = seconds_of(restore["lostSince"])
            self._expect(self._troubled[source] >= since, f"healthy {source} has lost writes")
            if self._damaged[source] >= since or self._requested > unix_time() - NOTICE_SECONDS:
                return
            if death := self._deaths.get(source):
                death.has_failed_over = True
            self._expect(source not in self.has_maintenance, f"{source} has lost writes during announced maintenance")
            is_answering = self._story.shape.has_probes and self._silent[source] < unix_time() - NOTICE_SECONDS
            self._expect(not is_answering, f"{source} has lost writes while the application answered")

    def _check_writer(self, write: Write) -> None:
        story = self._story
        if write.site == story.owner:
            self._has_started = True
            if write.claim == CLAIM and self._volume[:1] == (write.number,) and not self.has_lost_volume:
                has_backup = self._backed_up(good_only=True) - self._given_up
                self._expect(not has_backup, f"the application is empty in {write.site}")
        elif self._has_started:
            both = f"{write.site} and {story.owner} both accept writes"
            self._expect(not story.shape.is_fenced, f"despite fencing, {both}")
            self._expect(self.was_troubled(write.site), f"without an outage, {both}")

    # The copies of the writes.

    def _backed_up(self, *, good_only: bool = False, by_hand: bool = False) -> set[int]:
        snapshots = {snapshot.id: snapshot for snapshot in self._story.bucket.snapshots() if not snapshot.is_damaged}
        records = [entry.tags for entry in snapshots.values() if not (good_only and "unrelated=true" in entry.tags)]
        records = [tags for tags in records if not (by_hand and f"schedule={self._story.status['name']}" in tags)]
        named = {tag.rpartition(":")[2] for tags in records for tag in tags if tag.startswith("claim=")}
        return set().union(*(numbers_of(snapshots[identity]) for identity in named & snapshots.keys()))

    def _without(self, *copies: Iterable[int]) -> list[Write]:
        present = self._given_up.union(*copies)
        return [write for write in self._story.writes if write.claim in (CLAIM, QUORUM) and write.number not in present]

    def check_copies(self) -> None:
        """No write may be gone at any time."""
        claims = [numbers for site in self._sites.values() for numbers in (*site.volumes(), *site.replaced())]
        gone = self._without(*claims, self._backed_up(), self._excused)
        self._expect(not gone, f"no copy has the writes: {ranges(gone)}")

    def check_end(self) -> None:
        """Call it after `retained delete --all` in every cluster."""
        application = self._volume
        self._expect(list(application) == sorted(set(application)), "the database's file is not a sequence of writes")
        named = [
            self._sites[kept["cluster"]].claims().get(claim, ())
            for kept in self._story.status["unmergedWrites"]
            for claim in kept["claims"]
        ]
        # A person who took a backup by hand knows of it, and it never expires.
        by_hand = self._destroyed & self._backed_up(by_hand=True)
        passed_over = [
            number
            for number in self._destroyed
            for loss in self._restores.values()
            if loss.since <= self._story.writes[number].time <= loss.since + PREFERENCE_SECONDS
        ]
        # The last backup of a replaced volume stays too, and may be newer than the standby's copy that is named.
        in_last_backup = self._accepted & self._backed_up() if named else ()
        unnamed = self._without(application, *named, by_hand, passed_over, in_last_backup, self._excused)
        self._expect(not unnamed, f"the status names no protected copy of the writes: {ranges(unnamed)}")
        losses = [*self._restores.values(), *self._unmerged.values(), *self._promotions]
        missing = self._without(application, self._accepted)
        unreported = [write for write in missing if not any(loss.covers(write) for loss in losses)]
        self._expect(not unreported, f"the reported loss does not cover the writes: {ranges(unreported)}")
