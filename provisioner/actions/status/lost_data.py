"""Find the claims whose files are lost, and the Nodes that have no host."""

from collections.abc import Collection, Iterable

from cluster.client.rest import ApiClient
from cluster.data.backups.lost_claims import claims_of, plan_restores
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object, key_of, labels_of, name_of
from cluster.node_autoscaler.snapshot import is_ready
from cluster.pki import vouching
from cluster.wording import printable
from provisioner.actions.lost_data.find import find_losses
from provisioner.actions.lost_data.locations import Location
from provisioner.actions.lost_data.restore import list_if_served, unfinished_restores
from provisioner.actions.status.model import LostClaim
from provisioner.run import Run


async def read_lost_claims(run: Run, client: ApiClient) -> tuple[list[LostClaim], list[Location]]:
    """Check the hosts that `run` is connected to. Return the lost claims, and those whose files are only missing."""
    losses, running = await find_losses(run, client, connects=False), await unfinished_restores(client)
    reasons = {key_of(claim): why for claim, why in losses.claims}
    reasons |= {
        key: f"VolumeRestore {name_of(entry)} has not completed" for entry in running for key in claims_of(entry)
    }
    marked = [entry for entry in losses.returned if key_of(entry.holder) not in reasons]
    returned = [
        LostClaim(str(key_of(entry.holder)), f"host {min(entry.nodes)} has them again", "", True) for entry in marked
    ]
    if not reasons:
        return returned, losses.missing
    schedules = await list_if_served(client, SCHEDULES)
    obstacles = plan_restores([claim for claim, _ in losses.claims], schedules, running).obstacles
    lost = [LostClaim(str(key), printable(why), obstacles.get(key, "")) for key, why in sorted(reasons.items())]
    return [*returned, *lost], losses.missing


def nodes_without_host(nodes: Iterable[Object], hosts: Collection[str]) -> list[str]:
    """A Node that is Ready has a host, which the autoscaler may have added since this machine's last command."""
    own = (node for node in nodes if vouching.LABEL in labels_of(node))
    return [name_of(node) for node in own if name_of(node) not in hosts and not is_ready(node)]
