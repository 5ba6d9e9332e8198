"""`federate upgrade --members`: check everything, then upgrade the federation and one member at a time."""

import asyncio
import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.cli_support.operator_files import state_folder
from cluster.cli_support.version_checks import served_version
from cluster.client.kubeconfig import KubeconfigError, load_kubeconfig
from cluster.machinery.objects import Object
from federation.api.resources import CLUSTERS
from federation.dns.providers.choose import EMBEDDED
from federation.errors import FederateError, WrongInputError
from federation.host.home import Home
from federation.host.lifecycle import upgrades
from federation.host.lifecycle.choose import deployment_of
from federation.host.lifecycle.member_upgrade import MemberRecord, MemberUpgrade, Pace, call, unfinished_members
from federation.host.lifecycle.upgrades import Upgraded, UpgradeOptions
from federation.membership.join import JoinError, member_identity
from federation.placement.members import READY
from federation.provisioning import ProgressCallback, run_provision

IDENTITY_SECONDS = 20.0


@dataclass(slots=True)
class FleetPlan:
    federation: UpgradeOptions | None
    """None if the control plane is up to date."""
    is_federation_last: bool
    """The federation is lowered last, because it must know every field that its members serve."""
    resumed: list[MemberUpgrade] = field(default_factory=list)
    pending: list[MemberUpgrade] = field(default_factory=list)
    skipped: dict[str, str] = field(default_factory=dict)
    """The reason for each member that is not upgraded."""

    @property
    def members(self) -> list[str]:
        return [member.name for member in (*self.resumed, *self.pending)]


def plan_fleet(
    home: Home, names: Sequence[str], options: UpgradeOptions, pace: Pace, report: ProgressCallback
) -> FleetPlan:
    """Plan for the named members in this order, or for all. Changes nothing. Raises FederateError."""
    clusters = {item["metadata"]["name"]: item for item in call(home, lambda api: api.list(CLUSTERS))["items"]}
    if unknown := [name for name in names if name not in clusters]:
        raise WrongInputError(
            f"cluster {unknown[0]} not found",
            why="it is not a member of this federation",
            next_step="List the members with `federate status`.",
        )
    config = home.require()
    own = options if deployment_of(home).has_releases else dataclasses.replace(options, release="")
    lowers = options.lowers(call(home, served_version))
    # Members that are not named may keep the higher version.
    is_needed = not (lowers and names) and upgrades.needs_upgrade(home, own, report)
    plan = FleetPlan(own if is_needed else None, lowers)
    if is_needed and config.dns_provider == EMBEDDED and len(config.name_servers) < 2 and not config.dns_secondaries:
        report("warning: the zone has one name server, so lookups fail for a few seconds if it restarts")

    def upgrade_of(record: MemberRecord) -> MemberUpgrade:
        release = options.release or (record.release if lowers else "")
        return MemberUpgrade(home, record, dataclasses.replace(options, release=release), pace, report)

    plan.resumed = [upgrade_of(record) for record in unfinished_members(home) if record.member in clusters]
    provisioned, silent = asyncio.run(_provisioned_clusters(report))
    for name in [name for name in dict.fromkeys(names or sorted(clusters)) if name not in plan.members]:
        record = _record_of(clusters[name], provisioned, options)
        if record is None and (names or name in silent):
            raise WrongInputError(
                f"cluster {name} cannot be upgraded from this machine",
                why=f"it is none of the clusters in {state_folder()} that respond",
                next_step=f"Follow the advice of `provision status {name}`, or name the other members with --member."
                if name in silent
                else "Attach its state with `provision state attach`, or upgrade it with its own installer.",
            )
        if record is None:
            unless = f", unless it is {' or '.join(silent)}, which did not respond" if silent else ""
            plan.skipped[name] = f"`provision` does not manage it on this machine{unless}"
        elif (member := upgrade_of(record)).is_needed():
            plan.pending.append(member)
        else:
            plan.skipped[name] = "it is up to date"
    for member in plan.pending if not plan.resumed else ():  # a drained member does not count as serving
        member.require_others_serving()
    return plan


def upgrade_fleet(home: Home, plan: FleetPlan, report: ProgressCallback) -> Upgraded:
    """Execute the plan, and return the result for the control plane. The first failure raises FederateError."""
    done = Upgraded(None)
    if plan.federation and not plan.is_federation_last:
        done = upgrades.upgrade(home, plan.federation, report)
    for member in plan.resumed:
        member.resume()
    for member in plan.pending:
        member.start()
    if plan.federation and plan.is_federation_last:
        done = upgrades.upgrade(home, plan.federation, report)
    return done


def _record_of(cluster: Object, provisioned: Mapping[str, str], options: UpgradeOptions) -> MemberRecord | None:
    """Return None for a cluster of another installer. Raises FederateError if the member is not healthy."""
    member, local_name = cluster["metadata"]["name"], provisioned.get(cluster["spec"].get("uid", ""))
    others = "or name the other members with --member"
    if (phase := (cluster.get("status") or {}).get("phase") or "Pending") != READY:
        raise FederateError(f"cluster {member} is not Ready", why=f"it is {phase}", next_step=f"Repair it, {others}.")
    if local_name is None:
        return None
    status = run_provision(["status", local_name, "--hosts", *options.password], lambda _: None)
    if not status["healthy"] or status["unfinished"]:
        raise FederateError(
            f"cluster {member} is not ready for an upgrade",
            why="an operation is unfinished" if status["unfinished"] else "it is not healthy",
            next_step=f"Follow the advice of `provision status {local_name}`, {others}.",
        )
    host = status["hosts"][0]
    return MemberRecord(member, local_name, host["release"], ".".join(host["components"]["kubernetes"].split(".")[:2]))


async def _provisioned_clusters(report: ProgressCallback) -> tuple[dict[str, str], list[str]]:
    """Return this machine's clusters by the UID that identifies a member, and those that do not respond."""
    folder, names = state_folder() / "clusters", {}

    async def identify(name: str) -> None:
        try:
            async with asyncio.timeout(IDENTITY_SECONDS):
                names[await member_identity(name, load_kubeconfig(folder / name / "kubeconfig"))] = name
        except (JoinError, KubeconfigError, TimeoutError) as error:
            report(f"warning: cannot tell whether {name} is a member: {str(error) or 'it does not respond'}")

    local = sorted(file.parent.name for file in folder.glob("[!.]*/kubeconfig"))
    await asyncio.gather(*map(identify, local))
    return names, [name for name in local if name not in names.values()]
