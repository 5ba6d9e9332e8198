"""Applies a Placement's rollout to the copy for one cluster. Member syncs use this in push and pull mode. Pure."""

from collections.abc import Callable
from dataclasses import dataclass

import orjson

from cluster.machinery.objects import Object
from cluster.machinery.patches import json_patch, merge_patch
from federation.placement.rollout.revisions import (
    ROLLING_KINDS,
    SNAPSHOT_KINDS,
    content_of,
    revision_name,
    snapshot_name,
    with_content,
)
from federation.placement.workloads import group_kind


@dataclass(frozen=True, slots=True)
class Release:
    """What a rollout has released to one cluster. See state.ClusterRollout for the fields."""

    step: int = 0
    revision: str = ""
    content: str = ""
    patch: str = ""
    settings: str = ""


NO_RELEASE = Release()


def release_of(spec: Object, cluster: str) -> Release:
    """Return a cluster's release from a Placement's spec."""
    rollout = spec.get("rollout") or {}
    entry = next((candidate for candidate in rollout.get("clusters") or () if candidate["name"] == cluster), None)
    if entry is None:
        return NO_RELEASE
    revision = entry.get("revision") or ""
    content = next(
        (candidate.get("content") for candidate in rollout.get("revisions") or () if candidate["name"] == revision), ""
    )
    return Release(
        entry.get("step") or 1, revision, content or "", entry.get("patch") or "", entry.get("settings") or ""
    )


def released_template(template: Object, release: Release, snapshot: Callable[[str], Object | None]) -> Object | None:
    """
    Return the template at the cluster's revision, or None if the snapshot of that revision is not available.

    `snapshot` returns the object with a given name and the template's kind and namespace.
    """
    if not release.revision:
        return template
    if group_kind(template) not in SNAPSHOT_KINDS:
        # Overrides are written for the current Pod template and may not apply to an old one. See `released_copy`.
        return template if group_kind(template) in ROLLING_KINDS else with_content(template, _content(release))
    uid = template["metadata"]["uid"]
    if revision_name(uid, content_of(template)) == release.revision:
        return template
    stored = snapshot(snapshot_name(release.revision))
    if stored is None or revision_name(uid, content_of(stored)) != release.revision:
        return None
    return with_content(template, content_of(stored))


def released_copy(rendered: Object, release: Release) -> Object:
    """Return a copy, after its overrides, with the cluster's Pod template and its part of the budgets."""
    if release.revision and group_kind(rendered) in ROLLING_KINDS:
        rendered = with_content(rendered, _content(release))
    if release.settings:
        rendered = merge_patch.apply(rendered, {"spec": orjson.loads(release.settings)})
    return rendered


def is_released_snapshot(spec: Object, cluster: str, name: str) -> bool:
    """Return whether the snapshot with this name holds the revision that a Placement gives the cluster."""
    revision = release_of(spec, cluster).revision
    return bool(revision) and name == snapshot_name(revision)


def _content(release: Release) -> Object:
    content: Object = orjson.loads(release.content or "{}")
    return json_patch.apply(content, orjson.loads(release.patch)) if release.patch else content
