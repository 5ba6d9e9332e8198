"""Checks that a protected application is no worse off than its unprotected twin, which has the same events."""

import math
from collections.abc import Iterable, Mapping

from cluster.clock import unix_time
from cluster.machinery.objects import Object
from tests.federations.simulated.data_objects import is_deleted
from tests.federations.simulated.data_sites import NAME, Site, workload_of
from tests.federations.simulated.generator.predictions import Predictions
from tests.federations.simulated.generator.shapes import DATABASE_PORT
from tests.federations.simulated.generator.story import Story, ranges

RETURN_SECONDS = 15
"""The protected application serves this long after the twin, or after its site has reached federation or bucket."""
DECISION_SECONDS = 30
"""A failover that begins later than this after the end of an outage has no cause."""
FAILOVER_SECONDS = 120
"""How long a failover may take to finish after the last fault."""


class Comparison(Predictions):
    """
    Adds three properties.

    While the twin serves, the protected application serves. Unless it has failed over during an outage, it has every
    acknowledged write, and none that the owner has deleted. And a failover ends. An outage is a time in which the twin
    is down or lacks a majority of its database, or in which the site reaches neither the federation nor the bucket.
    """

    def __init__(self, story: Story) -> None:
        super().__init__(story)
        self._home, self._twin = story.sites["east"], story.sites["east"].twin
        self.is_serving = self.is_twin_serving = True
        self._outage, self._outage_time = "", -math.inf
        """The kind of the last outage, and its last second."""
        self._cause_time, self._is_reinstalling = -math.inf, False
        """The last second of an outage that may cause a failover. One that the owner has requested may not."""
        self._finishing_time, self._finishing_seconds = -math.inf, 0
        self._operation, self._has_cause = "", False
        """The last operation, and whether it began because of an outage."""
        self._revocations, self._is_starting = story.bucket.revocations(), False
        self._deleted: dict[str, set[int]] = {}

    def gives_up(self, claims: Iterable[str]) -> None:
        for claim in (names := list(claims)):
            self._deleted.setdefault(claim, set()).update(self._current.get(claim, ()))
        super().gives_up(names)

    def _serves(self, name: str) -> bool:
        return super()._serves(name) and self._sites[name].has_database

    def _serves_clients(self, site: Site) -> bool:
        """Return whether every workload works, and answers under its published name if it has one."""
        errors = [site.request(path=path) for path in self._shape.paths()]
        errors += [site.request(port=DATABASE_PORT)] if self._shape.published == "service" else []
        is_reachable, runs = site.is_connected or not self._shape.published, self._running(site).keys()
        return site.has_database and runs >= self._shape.needed() and is_reachable and not any(errors)

    def _is_isolated(self, site: Site) -> bool:
        story, bucket = self._story, self._story.bucket
        has_bucket = not (bucket.is_down or bucket.is_read_only or site.name in bucket.cut_off_nodes)
        has_credential = story.has_credential or site is not self._home
        if not has_bucket and site.member.behaves.latency and self._outage_time >= unix_time() - 1:
            return True  # a federation that has just started needs several requests to renew the lease
        return not has_bucket and not (story.has_federation and has_credential and site.has_api and site.is_connected)

    def _current_outage(self) -> str:
        site = self._owner
        if not self.is_twin_serving:
            return "the twin's outage"
        if 2 * self._running(self._twin)[NAME] <= self._shape.replicas:
            return "the outage of half of the twin's database"
        if site is not self._home and not (site.has_power and all(each.has_power for each in site.machines.values())):
            return f"the outage in {site.name}, where the twin does not run"
        return "the site's isolation" if self._is_isolated(site) else ""

    def _is_finishing_failover(self) -> bool:
        """A failover that only waits is not finishing. It must have revoked the lease, stopped Pods, or switched."""
        if not self._story.status["operation"]:
            return self._has_cause and self._is_starting
        kept = {workload_of(pod) for pod in self._owner.pods() if not is_deleted(pod)}
        has_acted = self._story.bucket.revocations() != self._revocations or not kept >= self._shape.pods().keys()
        return self._has_cause and (has_acted or self._is_starting)

    def observe(self, parts: Mapping[str, Object]) -> None:
        story, now = self._story, unix_time()
        was_twin_serving, self.is_twin_serving = self.is_twin_serving, self._serves_clients(self._twin)
        was_serving, self.is_serving = self.is_serving, any(map(self._serves_clients, self._sites.values()))
        for name, before, after in (
            ("twin", was_twin_serving, self.is_twin_serving),
            ("protected application", was_serving, self.is_serving),
        ):
            if before != after:
                story.tell(f"  the {name} {'serves' if after else 'is down'}")
        self._is_reinstalling = story.is_deleted or (self._is_reinstalling and not self.is_twin_serving)
        if outage := self._current_outage():
            self._outage, self._outage_time = outage, now
            self._cause_time = self._cause_time if self._is_reinstalling else now
        if (operation := story.status["operation"]) and operation["name"] != self._operation:
            self._operation, self._has_cause = operation["name"], now <= self._cause_time + DECISION_SECONDS
        super().observe(parts)
        self._is_starting = story.owner != story.previous_owner or (self._is_starting and not self.is_serving)
        if not operation:
            self._revocations = story.bucket.revocations()
            if self.is_serving:
                self._check_writes()
        self._check_serving(now)

    def _check_serving(self, now: float) -> None:
        if self.is_serving or not self.is_twin_serving:
            self._finishing_seconds = 0
        elif self._is_finishing_failover():
            self._finishing_time, self._finishing_seconds = now, self._finishing_seconds + self._story.is_calm
            self._expect(self._finishing_seconds <= FAILOVER_SECONDS, "the twin serves, and the failover does not end")
        elif not self._outage:
            self._expect(False, "the twin has never been down, and the protected application does not serve")
        else:
            late = f"the protected application does not serve {now - self._outage_time:.0f} s after {self._outage}"
            self._expect(now <= max(self._outage_time, self._finishing_time) + RETURN_SECONDS, late)

    def _check_writes(self) -> None:
        self.check_all_writes("without an outage that explains it")
        for claim, numbers in () if self._has_cause else self._deleted.items():
            back = [self._story.writes[number] for number in numbers.intersection(self._owner.numbers(claim))]
            self._expect(not back, f"{claim} has the deleted writes: {ranges(back)}")

    def _check_stated_loss(self, namespace: str, restore: Object) -> None:
        if not self._has_cause:
            self._check_writes()
        super()._check_stated_loss(namespace, restore)

    def check_end(self) -> None:
        """A failover that still waits would stop the application after the end of the history."""
        super().check_end()
        is_left = self.is_twin_serving and self._story.status["operation"]
        self._expect(not is_left, "the twin serves, and a failover is left")

    def _check_job(self) -> None:
        """A reinstall runs the Job again."""
        own, twins = (
            sum(workload_of(pod) == "setup" for site in sites for pod in site.started)
            for sites in (self._sites.values(), [self._twin])
        )
        self._expect(own == twins, f"the Job has run {own} times, and that of the twin {twins} times")
