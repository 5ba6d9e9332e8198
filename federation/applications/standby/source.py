"""Decides which of an application's claims a standby's copy may follow, and reads what else the copy records."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.storage.replicas import Record
from cluster.client.rest import ApiClient
from cluster.data.applications.contents import contents_of, is_lost
from cluster.data.applications.dead_nodes import describe_dead
from cluster.data.applications.inventory import Inventory
from cluster.data.applications.operated_claims import is_still_wanted
from cluster.data.applications.scheduling.expected_pods import MAX_PODS, expected_pods, mounts_any, reduced
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.backups.history.continuity import Break, describe_breaks, visible_breaks
from cluster.data.errors import BackupError
from cluster.data.kinds import RESTORING, WORKLOADS
from cluster.data.standbys.record import StandbyCopy
from cluster.machinery.objects import Object, annotations_of
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Situation


@dataclass(frozen=True, slots=True)
class SourceClaims:
    intact: dict[str, Object]
    broken: dict[str, str]
    """The claims that the application needs and that cannot be copied now, each with the reason."""
    stranded: Collection[str] = ()
    """Those that only lack their node."""
    records: Mapping[str, Record] = field(default_factory=dict)
    """Those of the intact claims whose volumes are replicated."""

    @property
    def identities(self) -> dict[str, str]:
        return {name: contents_of(claim).id for name, claim in self.intact.items()}

    @property
    def rewound_to(self) -> str:
        return max((term.complete_until for record in self.records.values() for term in record.terms), default="")


def describe_missing_backup(state: DataState) -> str:
    return f"{state.cluster} has not reported a backup of the current data"


def sort_claims(
    inventory: Inventory, state: DataState, situation: Situation, copied: Mapping[str, StandbyCopy]
) -> SourceClaims:
    """
    Compare each claim with the last good backup or, if that lacks it, with the standby's last copy of it. Pure.

    Raises BackupError if the cluster's data is not known to be the current one.
    """
    if (backup := state.backup) is None:
        raise BackupError(describe_missing_backup(state))
    for kind in ("Current", *(() if "lastBackup" in situation.status else ("Continuous",))):
        if (condition := situation.condition(kind)).get("status") == "False":
            raise BackupError(f"in {state.cluster}, {condition.get('message')}")
    known = {name: copy.contents[name].id for name, copy in copied.items()}
    known |= {name: backup.contents.get(name, "") for name in backup.claims}
    claims = {name: claim.manifest for name, claim in inventory.claims.items()}
    reported, intact, problems = visible_breaks(situation.status, claims) or {}, {}, {}
    stranded = set()
    for name in sorted({*known, *claims}):
        if why := _break_of(claims.get(name), known.get(name, "")) or reported.get(name):
            problems[name] = describe_breaks({name: why})
        elif (node := inventory.claims[name].node) in inventory.dead_nodes:
            problems[name] = describe_dead(name, node)
            stranded.add(name)
        else:
            intact[name] = claims[name]

    def is_needed(name: str) -> bool:
        """Return whether the application needs the claim. An operator may retire one that it can do without."""
        if not situation.declared.may_be_operated(name):
            return name in known and situation.declared.uses(name)
        is_wanted = name in claims or name in backup.earlier or any(mounts_any(pod, [name]) for pod in inventory.pods)
        used = [other for other, claim in inventory.claims.items() if claim.pods or state.stopped]
        is_wanted = is_wanted or is_still_wanted(name, dict(situation.declared.instances), used)
        return name in known and (is_wanted or not intact)

    records = {name: record for name in intact if (record := inventory.claims[name].record)}
    return SourceClaims(intact, {name: why for name, why in problems.items() if is_needed(name)}, stranded, records)


def _break_of(claim: Object | None, identity: str) -> Break | None:
    if claim is None or not claim["spec"].get("volumeName") or claim["metadata"].get("deletionTimestamp"):
        return Break.MISSING
    if is_lost(claim):
        return Break.LOST
    is_replaced = RESTORING in annotations_of(claim) or (identity and not contents_of(claim).has(identity, 0))
    return Break.REPLACED if is_replaced else None


async def pods_to_place(
    member: ApiClient,
    situation: Situation,
    essential: Sequence[Object],
    claims: Collection[str],
    last: StandbyCopy | None,
) -> tuple[Object, ...]:
    """Add Pods for the claims that no `essential` one mounts: those of Jobs, and of an operator that has stopped."""
    pods, namespace = list(map(reduced, essential)), situation.key.namespace
    operated = list(filter(situation.declared.may_be_operated, claims))
    if last is not None and not any(mounts_any(pod, operated) for pod in pods):
        pods += [pod for pod in last.pods if mounts_any(pod, operated)]
    if unmounted := [name for name in claims if not any(mounts_any(pod, [name]) for pod in pods)]:
        batch = [obj for kind in WORKLOADS if kind.group == "batch" for obj in await list_all(member, kind, namespace)]
        pods += expected_pods(batch, (), unmounted)
    return tuple(pods[:MAX_PODS])


def joining_pods(cron_jobs: Iterable[Object], nodes: Mapping[str, str], pods: Sequence[Object]) -> list[Object]:
    """
    Return the Pods of CronJobs that need claims on one node which `pods` use separately. Pure.

    `nodes` has the node of each claim in the source. A CronJob that cannot run there needs no place in the standby.
    """
    joining = []
    for pod in expected_pods(cron_jobs, (), nodes):
        own = nodes.keys() & mounted_claims(pod).values()
        is_joined = any(own <= set(mounted_claims(other).values()) for other in pods)
        if len(own) > 1 and len({nodes[name] for name in own}) == 1 and not is_joined:
            joining.append(pod)
    return joining
