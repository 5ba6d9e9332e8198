"""Lets the node of a replica pull the Pods' images, so that a promotion does not wait for a registry."""

import asyncio
from collections.abc import Callable, Collection, Iterable

from cluster.api.resources import NODES
from cluster.controller_manager.context import Context
from cluster.controller_manager.replicas.users import Users
from cluster.data.copies.pods.images import CANNOT_PULL, Pull, missing_images, pull_images, pulls_for
from cluster.data.errors import BackupError
from cluster.data.replicas.condition import IMAGES
from cluster.data.replicas.groups import Group
from cluster.data.replicas.work import Work
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ApiError

_PULLED_SECONDS = 600.0
"""A Node lists only its largest images, and lists a new one late."""
_MOST_TRIED = 5
"""The other nodes that one attempt tries. A registry that is down must not start a Pod on every node."""
Pulls = tuple[Pull, ...]


class Images:
    def __init__(self, context: Context, users: Users) -> None:
        self._nodes, self._users = context.informers.of(NODES), users
        self._results: dict[tuple[str, ...], dict[str, tuple[Pulls, str]]] = {}
        """By group and node: the last pulls, and why they have failed."""

    def keep_only(self, groups: Collection[Group]) -> None:
        self._results = {group.names: self._results.get(group.names, {}) for group in groups}

    def missing(self, group: Group, node: str) -> Pulls:
        """Return the pulls of the images that the Node does not list."""
        if (stored := self._nodes.get(Key("", node))) is None:
            return ()
        pulls = {each for pod in self._users.successors(group).needed for each in pulls_for(pod["spec"])}
        lacking = (each._replace(images=tuple(missing_images(stored, each.images))) for each in pulls if each.images)
        return tuple(sorted(each for each in lacking if each.images))

    def obstacle(self, group: Group, node: str) -> str:
        """
        Return why the node cannot get an image, or "".

        Once the replica's node has failed, every other one must prove itself before it gets a copy of the files.
        """
        if node == group.node or not self._results[group.names]:
            return ""
        if (why := self._result(group, node)) is not None:
            return why and f"it {why}"
        return "it may not get an image either" if self._result(group, group.replica) else ""

    def _result(self, group: Group, node: str) -> str | None:
        """Return None if the node has not been tried with the present images."""
        missing, (tried, why) = self.missing(group, node), self._results[group.names].get(node, ((), ""))
        return "" if not missing else why if tried == missing else None

    async def pull(self, work: Work, candidates: Callable[[], Iterable[str]]) -> None:
        """If the replica's node cannot get an image, look for one of the `candidates` that can. Raises BackupError."""
        group, results = work.group, self._results.get(work.group.names, {})
        pulls = self.missing(group, group.replica)
        if not (why := await _pull(work, group.replica, pulls, results)):
            for progress in work.progress.values():
                progress.errors.pop(IMAGES, None)
            return await asyncio.sleep(_PULLED_SECONDS)
        for progress in work.progress.values():
            progress.errors[IMAGES] = f"it {why}"
        if why.startswith(CANNOT_PULL):
            others = {node: self.missing(group, node) for node in candidates() if node != group.replica}
            for node in sorted(others, key=lambda node: (bool(others[node]), node in results))[:_MOST_TRIED]:
                if not await _pull(work, node, others[node], results):
                    break
        raise BackupError(f"it {why}")


async def _pull(work: Work, node: str, pulls: Pulls, results: dict[str, tuple[Pulls, str]]) -> str:
    """Note only a certain result. A Pod that a quota rejects, for example, says nothing about the images."""
    why = ""
    try:
        for each in pulls:
            why = why or await pull_images(work.client, work.group.key, node, each)
    except ApiError as error:
        return f"cannot run the Pod that pulls images: {error}"
    if not why or why.startswith(CANNOT_PULL):
        results[node] = pulls, why
    return why
