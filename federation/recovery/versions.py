"""Finds the revision that each held member runs, and the one that counts as the last good one. Pure."""

from collections.abc import Iterator, Mapping

from cluster.machinery.objects import Object
from federation.controllers.placement.recovery.request import Revisions, Running
from federation.placement.rollout.revisions import (
    ROLLING_KINDS,
    SNAPSHOT_KINDS,
    content_of,
    patch_between,
    revision_name,
    text_of,
    with_content,
)
from federation.placement.rollout.state import Version
from federation.placement.rollout.strategies import strategy_of
from federation.placement.status.conditions import number
from federation.placement.workloads import group_kind
from federation.recovery.adoption import template_from
from federation.recovery.compare import Comparison
from federation.recovery.content import differs


class Versions:
    """The versions of one object's copies. `template` is the one that the store has after the operator's choice."""

    def __init__(self, comparison: Comparison, template: Object) -> None:
        self._comparison, self._template, self._kind = comparison, template, group_kind(template)
        self.contents: dict[str, Object] = {}
        """The content of each revision in `revisions`."""
        self._target = self._named(content_of(template, comparison.paths))
        runs = {cluster: self._runs(cluster) for cluster in sorted(comparison.copies)}
        stable = self._stable(runs)
        self.revisions = Revisions(
            self._target,
            stable,
            {name: "" if self._kind in SNAPSHOT_KINDS else text_of(content) for name, content in self.contents.items()},
            {
                cluster: Running(
                    version,
                    self._good(cluster, version, stable),
                    _is_updating(comparison.copies[cluster], is_proven=version.revision == stable),
                )
                for cluster, version in runs.items()
            },
        )

    def _named(self, content: Object) -> str:
        name = revision_name(self._template["metadata"]["uid"], content)
        self.contents[name] = content
        return name

    def _version(self, cluster: str, content: Object, actual: Object | None = None) -> Version:
        """Return the version that puts a revision into the member. The controller adds the overrides of other kinds."""
        if self._kind not in ROLLING_KINDS:
            return Version(self._named(content))
        if actual is None:
            actual = self._comparison.rendered(with_content(self._template, content), cluster)
        patch = patch_between(content, content_of(actual)) if actual is not None else ""
        return Version(self._named(content), patch, strategy_of(self._template).partition)

    def _runs(self, cluster: str) -> Version:
        comparison = self._comparison
        for version in self._recorded(cluster):
            if comparison.release_if_running(cluster, version) is not None:
                return Version(self._named(comparison.stored_contents[version.revision]), overrides=version.overrides)
        for content in self._known_contents():
            wanted, live = comparison.pair(with_content(self._template, content), cluster)
            if not differs(content_of(wanted, comparison.paths), content_of(live, comparison.paths)):
                return self._version(cluster, content)
        if (release := comparison.releases.get(cluster)) is not None:  # its overrides have changed since
            return Version(self._named(comparison.stored_contents[release.revision]), release.patch)
        content = content_of(template_from(comparison, cluster), comparison.paths)
        wanted, live = comparison.pair(with_content(self._template, content), cluster)
        is_exact = wanted is not live and not differs(content_of(wanted), content_of(live))
        return self._version(cluster, content, None if is_exact else live)

    def _recorded(self, cluster: str) -> list[Version]:
        """Return the cluster's stored versions, if they hold overrides that `_version` cannot give."""
        rollout = self._comparison.rollout
        entry = rollout.of(cluster) if rollout is not None else None
        return [entry.runs, entry.good] if entry is not None and entry.overrides is not None else []

    def _good(self, cluster: str, runs: Version, stable: str) -> Version:
        recorded = self._recorded(cluster)
        if recorded and recorded[-1].revision == stable:
            return recorded[-1]
        return runs if runs.revision == stable else self._version(cluster, self.contents[stable])

    def _known_contents(self) -> Iterator[Object]:
        yield from list(self.contents.values())
        yield from self._comparison.stored_contents.values()

    def _stable(self, runs: Mapping[str, Version]) -> str:
        """Return the stored stable revision if it still runs. Otherwise return what most of the last stage runs."""
        comparison, revisions = self._comparison, [version.revision for version in runs.values()]
        if (rollout := comparison.rollout) is not None and rollout.stable in comparison.stored_contents:
            unread = [
                entry.runs.revision for entry in rollout.clusters if entry.cluster not in comparison.surroundings.held
            ]
            if rollout.stable in (*revisions, *unread):
                return self._named(comparison.stored_contents[rollout.stable])
        stages = comparison.policy.rollout

        def weight(cluster: str) -> tuple[int, int, bool]:
            stage, revision = stages.stage_of(comparison.surroundings.held[cluster]), runs[cluster].revision
            return stages.ordered.index(stage) if stages else 0, revisions.count(revision), revision != self._target

        return runs[max(runs, key=weight)].revision


def _is_updating(live: Object, *, is_proven: bool) -> bool:
    if group_kind(live) not in ROLLING_KINDS:
        return False
    pods = strategy_of(live).pods(live.get("status"), None)
    is_observed = number(live.get("status"), "observedGeneration") >= number(live["metadata"], "generation")
    return not is_observed or pods.updated < pods.existing or (bool(pods.missing) and not is_proven)
