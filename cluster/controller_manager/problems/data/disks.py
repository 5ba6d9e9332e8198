"""Turns what the kubelets report about their volumes into the problems of disks and claims. Pure."""

import math
from collections.abc import Iterator
from decimal import Decimal

import orjson

from cluster.api import resources
from cluster.api.problems.records import ref_of
from cluster.api.storage.claims import is_bound_to
from cluster.api.storage.local_volumes import is_local
from cluster.api.storage.replicas import give_up_command, survival_of
from cluster.api.storage.volume_problems import Reason, VolumeProblem, problems_of
from cluster.controller_manager.problems.data.claims import KINDS, bound_claims, node_of
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.applications.contents import is_lost
from cluster.data.kinds import MANAGED
from cluster.machinery.objects import Object, is_ready, key_of, labels_of, name_of
from cluster.machinery.quantity import BINARY_SI, format_quantity, parse_quantity
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command
from cluster.wording import printable

CLASSES = resources.named("storageclasses.storage.k8s.io")
_WHOLE_DISK = (Reason.DISK_MISSING, Reason.DISK_FAILING)
_WITHOUT_FILES = (*_WHOLE_DISK, Reason.VOLUME_MISSING)
_TOO_SMALL = (Reason.VOLUME_FILLING_UP, Reason.OVER_SIZE)
_FAILING_SECONDS, _AT_RISK_SECONDS = 30.0, 300.0
_GROWTH = Decimal("1.5")


def _find(observed: Observed) -> Iterator[Problem]:
    for node in observed.all(resources.NODES):
        for report in problems_of(node):
            if (claim := _claim_of(observed, node, report)) is not None:
                if not is_lost(claim):
                    yield _of_claim(observed, name_of(node), claim, report, None)
                continue
            if report.reason in _TOO_SMALL and not is_ready(node):  # its replica has taken over, or its claim is gone
                continue
            yield (disk := _of_disk(observed, name_of(node), report))
            if not report.volume and report.reason in _WHOLE_DISK:
                for each, volume in observed.shared(bound_claims):
                    if node_of(observed, volume) is node and not is_lost(each):
                        yield _of_claim(observed, name_of(node), each, report, disk.about)


def _claim_of(observed: Observed, node: Object, report: VolumeProblem) -> Object | None:
    """Return the claim of the reported volume. A kubelet speaks only for the volumes that its own node has."""
    volume = observed.get(VOLUMES, report.volume)
    if volume is None or not (holder := volume["spec"].get("claimRef")):
        return None
    claim = observed.get(CLAIMS, holder.get("name", ""), holder.get("namespace", ""))
    if claim is None or not is_bound_to(volume, claim):
        return None
    if is_local(volume):
        return claim if node_of(observed, volume) is node else None
    pods = observed.all(resources.PODS, key_of(claim).namespace)
    return claim if any(pod["spec"].get("nodeName") == name_of(node) for pod in pods) else None


def _of_disk(observed: Observed, node: str, report: VolumeProblem) -> Problem:
    """Return the problem of a disk, or of a volume without a claim. Unknown volumes harm nothing, so none is sent."""
    delay = _FAILING_SECONDS if report.is_critical else _AT_RISK_SECONDS
    return Problem(
        "LocalStorageFailing" if report.is_critical else "LocalStorageAtRisk",
        printable(report.describe(node)),
        about=Ref("Volume", name=printable(report.volume)) if report.volume else Ref("Disk", name=node),
        occurrence=printable(f"{report.reason} on {node}"),
        cause=printable(report.reason),
        severity=Severity.CRITICAL if report.is_critical else Severity.WARNING,
        delay=math.inf if report.reason == Reason.VOLUME_UNKNOWN else delay,
        remedy=report.remedy + _last_resort(observed, node, report),
    )


def _last_resort(observed: Observed, node: str, report: VolumeProblem) -> str:
    if not report.is_critical or report.reason not in _WITHOUT_FILES:
        return ""
    restore = shell_command("provision", "backup", "restore-lost", observed.name, "--lost-disk", node)
    return f" Only if no disk has the files any more, mount a working one and run `{restore}`."


def _of_claim(observed: Observed, node: str, claim: Object, report: VolumeProblem, disk: Ref | None) -> Problem:
    reason = "LocalClaimFailing" if report.is_critical else "LocalClaimAtRisk"
    if report.reason == Reason.VOLUME_FILLING_UP and (report.is_critical or not _is_local(observed, claim)):
        reason = "KubePersistentVolumeFillingUp"
    remedy, command = report.remedy + _last_resort(observed, node, report), ""
    survival = survival_of(claim)
    if report.reason in _TOO_SMALL:
        command = _enlarge_command(observed, claim, report.used)
    elif report.is_critical and report.reason in _WITHOUT_FILES and survival and survival.complete_until:
        # It needs its own decision, so the disk's problem does not take its place.
        command, disk = give_up_command(key_of(claim), node), None
        remedy = (
            "The command continues from the replica on another node, which lacks the writes after its last copy. To "
            f"keep those, repair the disk instead. {report.remedy}"
        )
    return Problem(
        reason,
        printable(f"Claim {key_of(claim)} on node {node}: {report.message}."),
        command,
        about=ref_of(claim),
        cause=printable(report.reason),
        caused_by=disk,
        severity=Severity.CRITICAL if report.is_critical else Severity.WARNING,
        delay=_FAILING_SECONDS if report.is_critical else _AT_RISK_SECONDS,
        remedy=remedy,
    )


def _is_local(observed: Observed, claim: Object) -> bool:
    return is_local(observed.get(VOLUMES, claim["spec"].get("volumeName", "")) or {"metadata": {}})


def _enlarge_command(observed: Observed, claim: Object, used: int) -> str:
    """Return a patch that makes the claim half as large again, or "" if it would be rejected or reverted."""
    storage_class = observed.get(CLASSES, claim["spec"].get("storageClassName") or "") or {}
    size = ((claim.get("status") or {}).get("capacity") or {}).get("storage")
    if not (size and storage_class.get("allowVolumeExpansion")) or MANAGED in labels_of(claim):
        return ""
    wanted = max(parse_quantity(size), Decimal(used)) * _GROWTH
    step = 2**30 if wanted > 2**31 else 2**26
    wanted = max(
        Decimal(math.ceil(wanted / step) * step), parse_quantity(claim["spec"]["resources"]["requests"]["storage"])
    )
    patch = orjson.dumps({"spec": {"resources": {"requests": {"storage": format_quantity(wanted, BINARY_SI)}}}})
    return shell_command("kubectl", "patch", "pvc", "-n", *key_of(claim), "-p", patch.decode())


CHECK = Check("disks", (*KINDS, CLASSES, resources.PODS), _find)
