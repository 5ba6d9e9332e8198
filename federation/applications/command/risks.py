"""Says in the plan of `federate protect` what will keep the namespace AtRisk, or will need attention."""

from collections.abc import Sequence

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.applications.decisions.findings import ACKNOWLEDGED, Finding, Installation, acknowledged_in
from federation.applications.decisions.host_names import host_name_warnings
from federation.applications.decisions.shared_fate import single_machine_warnings


async def risk_limits(
    client: ApiClient, installation: Installation, shared_fate: Sequence[Finding], objects: Sequence[Object]
) -> list[str]:
    """Return a line for each finding that is not acknowledged. Raises ApiError."""
    stored = await get_or_none(client, CONFIG_MAPS, ACKNOWLEDGED, SYSTEM_NAMESPACE)
    acknowledged = acknowledged_in(stored, utc_now().date())
    warnings = (*host_name_warnings(objects, installation.zone), *single_machine_warnings(installation))
    return [
        *(
            f"The namespace stays AtRisk, because {each.message}."
            for each in shared_fate
            if each.id not in acknowledged
        ),
        *(f"{each.message[0].upper()}{each.message[1:]}." for each in warnings if each.id not in acknowledged),
    ]
