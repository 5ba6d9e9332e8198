"""Find the claims whose files are lost, and the Nodes that have no host."""

from collections.abc import Collection, Iterable, Sequence

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_if_served
from cluster.data.backups.lost_claims import CLAIM_LOST, claims_of, loss_problems, unmark_command
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Object, key_of, labels_of, name_of
from cluster.node_autoscaler.snapshot import is_ready
from cluster.pki import vouching
from cluster.problems import Problem, Ref, Severity, most_urgent_first
from provisioner.actions.lost_data.find import find_losses
from provisioner.actions.lost_data.locations import Location
from provisioner.actions.lost_data.restore import unfinished_restores
from provisioner.run import Run


async def read_lost_claims(run: Run, client: ApiClient, listed: Sequence[Problem]) -> list[Problem]:
    """Return the listed problems, with the lost claims that only the hosts' disks and the provider show."""
    losses, running = await find_losses(run, client, connects=False), await unfinished_restores(client)
    schedules = await list_if_served(client, SCHEDULES) if losses.claims else []
    lost = loss_problems(losses.claims, "FilesGone", schedules, running, run.home.name)
    restoring = {key for restore in running for key in claims_of(restore)}
    returned = (_returned(entry) for entry in losses.returned if key_of(entry.holder) not in restoring)
    return most_urgent_first({each.key: each for each in (*lost, *listed, *returned)}.values())


def _returned(entry: Location) -> Problem:
    key = key_of(entry.holder)
    return Problem(
        CLAIM_LOST,
        f"Host {min(entry.nodes)} has the files of claim {key} again, but no Pod starts while it is marked as lost.",
        unmark_command(str(key)),
        severity=Severity.CRITICAL,
        about=Ref(CLAIMS.kind, *key),
        cause="FilesReturned",
    )


def nodes_without_host(nodes: Iterable[Object], hosts: Collection[str]) -> list[str]:
    """A Node that is Ready has a host, which the autoscaler may have added since this machine's last command."""
    own = (node for node in nodes if vouching.LABEL in labels_of(node))
    return [name_of(node) for node in own if name_of(node) not in hosts and not is_ready(node)]
