"""Find the version of Hanse that a cluster runs, and refuse what this version cannot do with it. See decision 0029."""

from cluster.version import PREVIOUS, VERSION, is_too_old
from provisioner.bundle.files import version_of
from provisioner.bundle.templates import lacks_templates
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import read_facts
from provisioner.phases.connect import connect_reachable_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.releases import read_release_state
from provisioner.run import Run
from provisioner.state import CLUSTER, ClusterHome


def known_version(run: Run) -> str:
    """Return the version of the cluster's release from the hosts' facts or from the state, or "" if neither has it."""
    if (state := read_release_state(run.home)) is None:
        return ""
    digest = state.current.digest
    reported = (facts.releases[digest].hanse_version for facts in run.facts.values() if digest in facts.releases)
    return next(reported, "") or version_of(state.current)


async def find_version(run: Run) -> str:
    """Return the version of the cluster's release, and ask the masters if necessary. It is "" if none responds."""
    if version := known_version(run):
        return version
    await connect_reachable_hosts(run, run.spec.masters)
    await gather_facts(run, [host for host in run.spec.masters if host.name in run.transports])
    return known_version(run)


async def require_supported(run: Run, *, is_repair: bool) -> None:
    """
    Raise InventoryError if the cluster must be upgraded first.

    Args:
        is_repair: Whether the upgrade may depend on the command, which then needs only the release's templates.
    """
    version, home = await find_version(run), run.home
    if not version or not is_too_old(version) or (is_repair and not lacks_templates(version)):
        return
    upgrade = f"`{home.command('upgrade')}`" + ("" if home.kind == CLUSTER else " or `federate upgrade`")
    next_step = f"Run {upgrade} first."
    if is_repair:
        remove = f"{home.command('nodes remove')} HOST --dead"
        next_step += f" Before that, remove a lost worker with `{remove}`. {upgrade_by_restore(home)}"
    raise InventoryError(
        f"{home.kind} {home.name} runs Hanse {version}",
        why=f"Hanse {VERSION} works with {PREVIOUS} and later",
        next_step=f"{next_step} Nothing has been changed.",
    )


def upgrade_by_restore(home: ClusterHome) -> str:
    """Return the advice for a release without templates whose upgrade cannot run or finish."""
    return (
        f"If a master is lost, or nothing else helps, run `{home.command('etcd snapshot')}` and then "
        f"`{home.command('etcd restore')}`, which also upgrades the {home.kind}. Add --without for each lost host. If "
        "etcd has no quorum, restore with --from-data-dir instead."
    )


async def require_adoptable(run: Run) -> None:
    """Raise InventoryError if the hosts, whose state is lost, run a release that is too old. Writes nothing."""
    for host in run.spec.masters:
        facts = await read_facts(run.transport(host), host)
        version = facts.releases[facts.release].hanse_version if facts.release in facts.releases else ""
        if version and is_too_old(version):
            adopter = PREVIOUS if lacks_templates(version) else version
            raise InventoryError(
                f"cluster {run.spec.name} runs Hanse {version}",
                why=f"Hanse {VERSION} works with {PREVIOUS} and later",
                next_step=f"Adopt it with Hanse {adopter}, then run `{run.home.command('upgrade')}` with this version.",
            )
