"""
Decides whether mounting a claim in a copy Pod could change who can read its files. Pure.

With SELinux, the container runtime labels a volume's files for each container that mounts it, even read-only. A Pod
without `seLinuxOptions.level` has a random level, so a copy Pod would lock a running database out of its own files.
See cluster/decisions/0084-copy-pods-leave-volumes-as-they-are.md.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from cluster.api.pod_references import containers_of
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import GROUP
from cluster.machinery.objects import Object, annotations_of

MAY_BE_RELABELED = f"{GROUP}/may-be-relabeled"
"""Annotation that, set to "true", says that the SELinux labels of a claim's files do not matter to its Pods."""
COPIED_UNCHECKED = f"{GROUP}/copied-unchecked"
"""Annotation with the UID of a claim that was backed up before the check existed. It exempts no copy of the claim."""
GUARD, _LABELED = "check-selinux", 78
"""The init container, and its exit code if the runtime has given it a level with categories."""
GUARD_COMMAND = (
    "sh",
    "-c",
    f'case "$(cat "$0" 2>/dev/null)" in *:s[0-9]:c[0-9]*) exit {_LABELED} ;; esac',
    "/proc/self/attr/current",
)
_NEVER_RELABELED = frozenset({"hostPath", "nfs"})


def can_be_locked(claim: Object, volume: Object | None) -> bool:
    """Return whether new labels could keep the claim's Pods from its files. An unknown volume counts as affected."""
    is_exempt = volume is not None and not _NEVER_RELABELED.isdisjoint(volume["spec"])
    is_exempt = is_exempt or annotations_of(claim).get(COPIED_UNCHECKED) == claim["metadata"]["uid"]
    return not is_exempt and annotations_of(claim).get(MAY_BE_RELABELED) != "true"


def levels_of(pods: Iterable[Object], claim: str) -> set[str]:
    """Return the SELinux levels of the confined containers that mount the claim. An empty one is chosen at random."""
    return {level for pod in pods for level in _levels(pod, claim)}


def _levels(pod: Object, claim: str) -> Iterator[str]:
    volumes = {volume for volume, name in mounted_claims(pod).items() if name == claim}
    for container in containers_of(pod["spec"]):
        security = (pod["spec"].get("securityContext") or {}) | (container.get("securityContext") or {})
        options = security.get("seLinuxOptions") or {}
        is_confined = not security.get("privileged") and options.get("type") != "spc_t"
        if is_confined and any(mount["name"] in volumes for mount in container.get("volumeMounts") or ()):
            yield options.get("level") or ""


def would_relabel(copy_pod: Object, levels: Mapping[str, Collection[str]]) -> bool:
    """Return whether the Pod's level may differ from one of the `levels` with which its claims are used."""
    return any(
        not level or levels_of([copy_pod], claim) != {level}
        for claim in mounted_claims(copy_pod).values()
        for level in levels.get(claim, ())
    )


def require_guard_passed(copy_pod: Object, claims: Collection[str]) -> None:
    """Raise BackupError if the init container has kept the Pod from mounting the claims."""
    for status in (copy_pod.get("status") or {}).get("initContainerStatuses") or ():
        if status["name"] == GUARD and (status["state"].get("terminated") or {}).get("exitCode") == _LABELED:
            raise BackupError(
                f"node {copy_pod['spec']['nodeName']} uses SELinux, so mounting claim {', '.join(claims)} for the copy "
                "could lock the application out of its files",
                "Set the same securityContext.seLinuxOptions.level in all Pods of the claim, or back it up from CSI "
                f"snapshots. If the node is permissive, annotate the claim {MAY_BE_RELABELED}=true.",
            )
