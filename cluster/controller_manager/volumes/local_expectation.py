"""Decide what a kubelet should expect on its disk. Pure."""

from collections.abc import Callable, Iterable

import msgspec

from cluster.api.storage.claims import is_bound_to
from cluster.api.storage.expected_volumes import Expect, ExpectedVolume, ExpectedVolumes
from cluster.api.storage.local_volumes import host_of_volume
from cluster.data.applications.contents import is_marked_lost, is_retained
from cluster.data.deletions.records import NAMESPACE, KeptVolume
from cluster.data.kinds import is_drill_namespace
from cluster.data.points.series import DEFAULT_SPAN, span_of
from cluster.data.replicas.survival import needs_replica
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of, name_of
from cluster.settings import LOCAL_VOLUMES_DIR


def directory_of(volume: Object) -> str:
    """Return the directory among the local volumes that a PersistentVolume uses, even if a user created it, or ""."""
    path = str((volume["spec"].get("local") or volume["spec"].get("hostPath") or {}).get("path") or "")
    prefix = f"{LOCAL_VOLUMES_DIR}/"
    return path.removeprefix(prefix).partition("/")[0] if path.startswith(prefix) else ""


def expected_on(
    host: str,
    own: Iterable[Object],
    others: Iterable[Object],
    claim_of: Callable[[Key], Object | None],
    replicas: Iterable[str],
    kept: Iterable[KeptVolume] = (),
) -> ExpectedVolumes:
    """
    Return the expectation for a host.

    Args:
        own: The volumes whose files are on this host.
        others: All volumes that use a directory that it has.
        replicas: The names of the replicated volumes of which it may have a directory.
        kept: The volumes of deleted claims on this host.
    """
    expected: ExpectedVolumes = {}
    for volume in others:
        if (home := host_of_volume(volume)) in ("", host):
            expected[directory_of(volume)] = ExpectedVolume(Expect.OPTIONAL)
        else:
            expected.setdefault(directory_of(volume), ExpectedVolume(Expect.ELSEWHERE, host=home))
    unused = [each for each in sorted(kept, key=lambda each: each.time) if each.name not in expected]
    expected |= dict.fromkeys(replicas, ExpectedVolume(Expect.OPTIONAL))
    expected |= {each.name: ExpectedVolume(Expect.OPTIONAL, deleted=each.time) for each in unused}
    return expected | {name_of(volume): _own(volume, claim_of) for volume in own}


def _own(volume: Object, claim_of: Callable[[Key], Object | None]) -> ExpectedVolume:
    holder = volume["spec"].get("claimRef") or {}
    claim = claim_of(Key(holder.get("namespace") or "", holder.get("name") or ""))
    if claim is None or not is_bound_to(volume, claim):
        is_kept = volume["spec"].get("persistentVolumeReclaimPolicy") == "Retain" and not is_being_deleted(volume)
        return ExpectedVolume(Expect.KEPT if is_kept else Expect.OPTIONAL)
    if is_marked_lost(claim) or is_being_deleted(claim):
        return ExpectedVolume(Expect.OPTIONAL, str(key_of(claim)))
    return ExpectedVolume(Expect.KEPT if is_retained(claim) else Expect.NEEDED, str(key_of(claim)))


def with_points(
    expected: ExpectedVolumes,
    volumes: Iterable[Object],
    claim_of: Callable[[Key], Object | None],
    namespace_of: Callable[[Key], Object | None],
) -> ExpectedVolumes:
    """
    Add the setting for points to the volumes of applications, which are those that could have a replica.

    A replica gets it too, because it keeps the points from before a switch.
    """
    expected = dict(expected)
    for volume in volumes:
        holder, name = volume["spec"].get("claimRef") or {}, name_of(volume)
        claim = claim_of(Key(holder.get("namespace") or "", holder.get("name") or ""))
        is_here = name in expected and expected[name].expect is not Expect.ELSEWHERE
        if is_here and claim is not None and is_bound_to(volume, claim) and needs_replica(claim):
            own, default = (
                namespace_of(Key("", each)) or {"metadata": {"name": each}} for each in (holder["namespace"], NAMESPACE)
            )
            try:
                seconds = 0 if is_drill_namespace(own) else int(span_of(own, default).total_seconds())
            except ValueError:  # admission rejects it, but not in an earlier release
                seconds = int(DEFAULT_SPAN.total_seconds())
            expected[name] = msgspec.structs.replace(expected[name], points=seconds)
    return expected


def expected_snapshots(contents: Iterable[Object], on_disk: Iterable[str]) -> ExpectedVolumes:
    names = set()
    for content in contents:
        handle = (content.get("status") or {}).get("snapshotHandle") or content["spec"]["source"].get("snapshotHandle")
        names.add(f"snap-{name_of(content).removeprefix('snapcontent-')}")  # it may have no handle yet
        names.add(str(handle or "").partition("/")[2].partition("/")[0])
    return dict.fromkeys(names.intersection(on_disk), ExpectedVolume(Expect.OPTIONAL))
