"""Pulls an application's images in its warm standby, so that a failover needs no registry."""

from collections.abc import Iterable

from cluster.api.resources import NODES
from cluster.clock import monotonic
from cluster.data.applications.changes.saved_objects import pull_secrets_of
from cluster.data.copies.pods.images import Pull, missing_images, pull_for, pull_images
from cluster.machinery.objects import Key, Object, name_of
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.members.access import FAILURES, describe_failure
from federation.applications.upkeep.job import STANDBY_SECONDS, Job, Tools

IMAGE_SECONDS, PULL_SECONDS = 300.0, 6 * 3600.0
"""Seconds between checks, and between pulls of an image that a Node does not list."""


class PullImages(Job):
    """Keeps the application's images on the nodes that have the warm standby's claims."""

    gives_way = can_wait = True

    def __init__(self, tools: Tools, key: Key, cluster: str) -> None:
        super().__init__(tools, key, cluster)
        self._pulled: dict[tuple[str, str], float] = {}
        """When each node has pulled an image. A Node lists only its largest ones."""

    @property
    def takes_turns(self) -> bool:
        return not self.is_routine

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        if (standby := state.standby) is None or not standby.time or standby.obstacle or situation.operations:
            return []
        return [(standby.cluster, (situation.images, situation.checks.needs.pulls, tuple(standby.contents)))]

    async def run(self, state: DataState, situation: Situation) -> float:
        if self.tools.members.why_read_only(self.cluster):
            return IMAGE_SECONDS
        storage, problems = self.tools.standbys.storage(self.key, self.cluster, cached=True), list[str]()
        self._pulled = {entry: time for entry, time in self._pulled.items() if monotonic() < time + PULL_SECONDS}
        pulls = {*self.checks.needs.pulls, *map(pull_for, self.data.pod_specs(self.key, self.cluster))}
        if secrets := tuple(pull_secrets_of(copy.saved if (copy := await storage.read()) else ())):
            # The standby's account gets these only with the data. Kubernetes gives them to a Pod that has none.
            pulls = {each._replace(secrets=each.secrets or secrets * (each.account == "default")) for each in pulls}
        for name in sorted({await storage.copies.node_of(claim) for claim in await storage.claims()}):
            node = await storage.client.get(NODES, name)
            problems += filter(None, [await self._pull(node, pull) for pull in sorted(pulls)])
        self.checks.images = Problem(Reason.IMAGE_NOT_PULLED, problems[0]) if problems else None
        return STANDBY_SECONDS if problems else IMAGE_SECONDS

    async def _pull(self, node: Object, pull: Pull) -> str:
        """Pull the images that the node lacks, and return why that has failed."""
        name, member = name_of(node), self.tools.members.client(self.cluster)
        if not (
            images := tuple(each for each in missing_images(node, pull.images) if (name, each) not in self._pulled)
        ):
            return ""
        try:
            why = await pull_images(member, self.key, name, pull._replace(images=images))
        except FAILURES as error:
            why = f"cannot pull {', '.join(images)}: {describe_failure(error)}"
        self._pulled |= {(name, image): monotonic() for image in images if not why}
        return why and f"in standby {self.cluster}, node {name} {why}"

    def forget(self, checks: Checks) -> None:
        checks.images = None
