"""Finds the claims whose files are lost, or on a node that is down. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.api.problems.records import ref_of
from cluster.api.storage.local_volumes import host_of_volume, is_local
from cluster.api.storage.replicas import is_replicated, survival_of
from cluster.controller_manager.problems.data.claims import (
    KINDS,
    bound_claims,
    describe_command,
    if_down,
    node_of,
)
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.data.applications.contents import is_retained
from cluster.data.backups.lost_claims import CLAIM_LOST, loss_problems, marked_loss
from cluster.data.kinds import CLAIMS, RESTORES, SCHEDULES
from cluster.data.replicas.survival import WAIT_SECONDS, WAITS
from cluster.machinery.objects import Object, is_being_deleted, key_of
from cluster.problems import Problem, Severity

_NOTICE_SECONDS = 15.0
_REGISTRATION_SECONDS = 60.0
"""A kubelet whose Node was deleted creates it again sooner."""


def _find(observed: Observed) -> Iterator[Problem]:
    marked, homeless = [], []
    for claim, volume in observed.shared(bound_claims):
        host, node = host_of_volume(volume), node_of(observed, volume)
        if why := marked_loss(claim):
            marked.append((claim, why))
        elif node is None and host and is_local(volume) and not _has_replica(claim):
            homeless.append((claim, f"node {host} is no longer in the cluster"))
        elif (down := if_down(observed, node)) and not is_replicated(volume):
            yield Problem(
                WAITS,
                f"Claim {key_of(claim)} is unavailable, because its files are on node {down.name}.",
                about=ref_of(claim),
                cause="NodeDown",
                caused_by=down,
                grace=_NOTICE_SECONDS,
                delay=WAIT_SECONDS,
                remedy="Bring the node back. If it is lost for good, see docs/operate/lost-volumes.md.",
            )
    schedules, restores = observed.all(SCHEDULES), observed.all(RESTORES)
    yield from loss_problems(marked, "MarkedLost", schedules, restores, observed.name)
    for problem in loss_problems(homeless, "NodeGone", schedules, restores, observed.name):
        yield replace(problem, grace=_REGISTRATION_SECONDS)
    yield from (_without_volume(claim) for claim in observed.all(CLAIMS) if _lacks_volume(claim))


def _has_replica(claim: Object) -> bool:
    return bool((survival := survival_of(claim)) and survival.complete_until)


def _lacks_volume(claim: Object) -> bool:
    return (claim.get("status") or {}).get("phase") == "Lost" and not (is_being_deleted(claim) or is_retained(claim))


def _without_volume(claim: Object) -> Problem:
    return Problem(
        CLAIM_LOST,
        f"Claim {key_of(claim)} has lost its PersistentVolume {claim['spec'].get('volumeName')}.",
        describe_command(claim),
        about=ref_of(claim),
        cause="VolumeDeleted",
        severity=Severity.CRITICAL,
        grace=_REGISTRATION_SECONDS,
        remedy="If its files still exist, create the PersistentVolume again. Otherwise run `provision backup restore`.",
    )


CHECK = Check("claims", (*KINDS, SCHEDULES, RESTORES), _find)
