"""What a member can do for an application's data, and what follows where it cannot. Pure."""

from dataclasses import dataclass

from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object, name_of
from federation.membership.versions import why_outdated


@dataclass(frozen=True, slots=True)
class Abilities:
    backups: bool
    """Schedules, drills, restores, and failover from a backup."""
    warm_standby: bool
    """Whether it can send or receive copies. Each claim also needs a class with instant copies."""
    fencing: bool
    limits: tuple[str, ...]
    """A sentence for each thing that it lacks."""


def is_upstream_member(cluster: Object) -> bool:
    return bool((cluster.get("status") or {}).get("upstream"))


def serves_backups(cluster: Object) -> bool:
    apis = (cluster.get("status") or {}).get("apis") or ()
    return any(api["groupVersion"] == SCHEDULES.api_version and SCHEDULES.kind in api["kinds"] for api in apis)


def _why_no_backups(cluster: Object) -> str:
    if serves_backups(cluster):
        return ""
    if not (cluster.get("status") or {}).get("apis"):
        return f"cluster {name_of(cluster)} has not reported its APIs yet. Wait until it is Ready"
    advice = "The federation's log says why, if that lasts for a minute"
    return f"cluster {name_of(cluster)} does not serve BackupSchedules yet. {advice}"


def abilities_of(cluster: Object) -> Abilities:
    name, is_pull = name_of(cluster), cluster["spec"].get("syncMode") == "Pull"
    if why := why_outdated(cluster) or _why_no_backups(cluster):
        return Abilities(backups=False, warm_standby=False, fencing=False, limits=(f"{why[0].upper()}{why[1:]}.",))
    if not is_upstream_member(cluster):
        return Abilities(backups=True, warm_standby=True, fencing=True, limits=())
    limits = [
        f"Hanse did not create cluster {name}, so there is no warm standby: a failover restores the last backup, "
        "and loses the writes after it.",
        f"Cluster {name} has no fencing: if it is only cut off, the application keeps running there after a failover, "
        "and those writes stay in its claims.",
    ]
    if not is_pull:
        limits.append(f"The federation takes the backups of cluster {name}, so they pause while it cannot reach it.")
    return Abilities(backups=True, warm_standby=False, fencing=False, limits=tuple(limits))
