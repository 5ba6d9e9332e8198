"""Begins a move with the instant copies that its target already has."""

from collections.abc import Sequence

from cluster.data.copies.copiers.instant import MOVE_PREFIX
from cluster.data.copies.instant.copies import InstantCopies
from cluster.data.errors import BackupError
from cluster.data.standbys.scheduling import why_cannot_start
from cluster.data.standbys.seeds import Seed, find_seeds, select_node
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object
from federation.applications.members.site import Site
from federation.applications.operations.moves.claims import has_volume
from federation.applications.operations.moves.state import MoveState


def prefix_of(state: MoveState) -> str:
    return f"{MOVE_PREFIX}{state.record.id}-"


def _copies(site: Site) -> InstantCopies:
    return InstantCopies(site.client, site.namespace)


async def _seeds(state: MoveState, claims: tuple[str, ...]) -> dict[str, Seed]:
    source = _copies(state.source)
    if await source.why_unavailable(claims):
        return {}
    wanted = dict(zip(claims, await for_each(claims, source.names), strict=True))
    return await find_seeds(state.target.client, state.target.namespace, wanted)


async def choose_nodes(state: MoveState, pods: Sequence[Object]) -> None:
    """Put the new volumes beside a warm standby's or an earlier copy of the data, if `pods` can all run then."""
    target, nodes = state.target, dict[str, str]()
    present = await target.claims()
    for group in state.record.claims.groups:
        is_new = all(name in present and not has_volume(present[name]) for name in group.claims)
        if is_new and (seed := next(iter((await _seeds(state, group.claims)).values()), None)):
            wanted = nodes | dict.fromkeys(group.claims, seed.node)
            if not await why_cannot_start(target.client, target.namespace, pods, wanted):
                await select_node(target.client, target.namespace, group.claims, seed.node)
                nodes = wanted


async def share_seeds(state: MoveState) -> None:
    """Give the new volumes those copies, so that only a difference is sent."""
    for group in state.record.claims.groups:
        for name, seed in (await _seeds(state, group.claims)).items():
            if seed.claim == name:
                continue
            try:
                await _copies(state.target).share(seed.claim, seed.copy, name)
            except BackupError as error:
                await state.report(f"All files of claim {name} are sent: {error.why}.")
            else:
                await state.report(f"Claim {name} begins with a copy from claim {seed.claim}.")
