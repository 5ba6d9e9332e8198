"""Plans the namespaces of a group together, and takes one out of it. Functions raise FederateError or ApiError."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.command import sites
from federation.applications.command.declaring import separate
from federation.applications.command.options import Options, rejected
from federation.applications.command.plan import Federation, Plan, read_stored, require_no_operation
from federation.applications.command.writing import FEDERATE
from federation.applications.description.objects import group_of, group_patch

MAX_NAMESPACES = 32


async def _policy(client: ApiClient, namespace: str) -> Object | None:
    return await get_or_none(client, PROPAGATION_POLICIES, namespace, namespace)


async def whole_group(client: ApiClient, named: Sequence[str]) -> list[str]:
    """Return these namespaces, and then all that already form a group with one of them."""
    names = list(dict.fromkeys(named))
    for name in names:  # it grows
        stored = await read_stored(client, name)
        for other in group_of(stored.policy):
            if other not in names and name in group_of(await _policy(client, other)):
                names.append(other)
    return names


async def plan_group(
    federation: Federation, options: Options, plan: Callable[[Options], Awaitable[Plan]]
) -> list[Plan]:
    """Return the plan of each namespace, all with the same clusters. The first is that of `options.namespace`."""
    client, named = federation.client, (options.namespace, *options.group)
    if len(names := await whole_group(client, named)) == 1:
        return [await plan(replace(options, group=()))]
    if len(names) > MAX_NAMESPACES:
        raise rejected(f"a group has at most {MAX_NAMESPACES} namespaces", "Protect some of them separately.")
    stored = {name: await read_stored(client, name) for name in names}
    has_drills = any("drill" in each.schedule["spec"] if each.schedule else True for each in stored.values())
    drills = has_drills if options.drills is None else options.drills
    shared = Options(
        namespace="", cluster=options.cluster, standbys=options.standbys, drills=drills or bool(options.check)
    )

    def options_for(name: str) -> Options:
        own = replace(options, drills=shared.drills) if name in named else shared
        own = own if name == options.namespace else replace(own, check="", check_from="", check_image="", receivers={})
        return replace(own, namespace=name, group=sorted(names))

    homes = {name: await sites.read_presence(federation.ready, name) for name in names}
    first = min(
        names,
        key=lambda name: (
            not stored[name].data,
            not any(each.is_home for each in homes[name].values()),
            name not in named,
        ),
    )
    plans = {first: await plan(options_for(first))}
    for name in names:
        if name != first:
            has_sites = first in group_of(stored[name].policy) and not options.standbys
            standbys = () if has_sites else plans[first].standbys
            plans[name] = await plan(replace(options_for(name), cluster=plans[first].primary, standbys=standbys))
    return [replace(plans[name], receivers=plans[options.namespace].receivers) for name in names]


async def leave(client: ApiClient, namespace: str, *, stays_protected: bool) -> None:
    """Take the namespace out of its spec, or else out of the policies. A repetition still finds the others."""
    require_no_operation(namespace, stored := await read_stored(client, namespace))
    if stored.application is not None:
        await separate(client, stored.application, namespace, stays_protected=stays_protected)
        return
    for name in sorted(group_of(stored.policy), key=lambda name: name == namespace):
        if namespace in (group := group_of(await _policy(client, name))):
            patch = group_patch([each for each in group if namespace not in (each, name)])
            await client.patch(PROPAGATION_POLICIES, name, patch, namespace=name, field_manager=FEDERATE)
