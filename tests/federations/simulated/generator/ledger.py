"""Checks that one site writes, that a failover has a cause, and that each write of the database is kept or reported."""

import math
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from cluster.clock import unix_time
from cluster.machinery.objects import Object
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
        self._given_up: set[int] = set()
        """The writes that the owner has deleted, or has undone by going back in time."""
        self._emptied: dict[str, float] = defaultdict(lambda: -math.inf)
        """When each site last lost the database's volume."""
        self._damaged: dict[str, float] = defaultdict(lambda: -math.inf)
        """When each site last lost any volume."""
        self._requested = self._moved = self._origin_began = -math.inf
        """When a restore on request and a move last ran, and when the current data began."""

    # What the events tell.

    def trouble(self, *names: str) -> None:
        self._troubled |= dict.fromkeys(names, unix_time())

    def was_troubled(self, name: str) -> bool:
        return self._troubled[name] > unix_time() - NOTICE_SECONDS

    @property
    def has_lost_volume(self) -> bool:
        """Whether the database still runs on the replacement of a lost volume."""
        return self._emptied[self._story.owner] > self._origin_began

    def accepts_claims(self) -> None:
        """The operator has chosen to continue on the replacement of a lost volume."""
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
            if not (has_nodes and is_known and is_reachable):
                self.trouble(site.name)
            if not (site.answers() and site.is_connected):
                self._silent[site.name] = unix_time()
        self._read(story.status)
        self._check_standby(story.status.get("standby"))
        for write in sorted(story.new_writes, key=lambda write: write.site != story.owner):
            self._check_writer(write)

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
        if (
            not standby
            or not standby["time"]
            or standby["time"] == self._copy_time
            or story.shape.is_quorum
            or story.is_deleted
        ):
            return
        self._copy_time, time = standby["time"], seconds_of(standby["time"])
        nodes = {claim["name"]: claim["node"] for claim in story.status["claims"]}
        not_ready = story.bucket.silent_nodes | self._sites[story.owner].nodes.without_runtime
        if len(nodes) > 1 and (self.has_lost_volume or nodes.get(CLAIM) in not_ready):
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
        claims = [numbers for site in self._sites.values() for numbers in site.volumes()]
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
        unnamed = self._without(application, *named, by_hand, passed_over, self._excused)
        self._expect(not unnamed, f"the status names no protected copy of the writes: {ranges(unnamed)}")
        losses = [*self._restores.values(), *self._unmerged.values()]
        unreported = [write for write in self._without(application) if not any(loss.covers(write) for loss in losses)]
        self._expect(not unreported, f"the reported loss does not cover the writes: {ranges(unreported)}")
