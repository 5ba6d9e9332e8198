"""Warns of the Services that a move separates from their users in other namespaces."""

from collections.abc import Collection

from cluster.client.rest import ApiClient
from federation.api.refs import Ref
from federation.api.resources import CLUSTERS
from federation.applications.members.access import FAILURES, describe_failure
from federation.applications.members.services import read_uses, unserved_uses
from federation.applications.members.site import Site
from federation.applications.operations.moves.findings import Findings
from federation.placement.members import member_of


async def check_services(
    findings: Findings, federation: ApiClient, moving: Collection[Ref], source: Site, target: Site
) -> None:
    """Add the warnings. They name the workloads of other tenants, so only the command makes this check."""
    if not member_of(await federation.get(CLUSTERS, source.name)).ready:
        return
    try:
        uses = await read_uses(source.client)
        leaving = [use for use in uses if use.user in moving and Ref("", "Service", *use.service) not in moving]
        warnings = await unserved_uses(leaving, {target.name: target.client})
    except FAILURES as error:
        findings.warn(f"cannot check which Services of other namespaces are used: {describe_failure(error)}")
        return
    staying = (use for use in uses if use.user not in moving and Ref("", "Service", *use.service) in moving)
    for warning in (*warnings.values(), *(f"{use}, and stays in {source.name} without it" for use in staying)):
        findings.warn(warning)
