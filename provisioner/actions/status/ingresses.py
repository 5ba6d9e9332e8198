"""The Ingresses that deny all requests, for the status."""

import asyncio

from cluster.machinery.status_errors import ApiError
from cluster.wording import printable
from inventory.model import Role
from provisioner.actions.admin_client import admin_client
from provisioner.actions.denied_ingresses import read_denied_ingresses
from provisioner.actions.status.model import DeniedIngress
from provisioner.run import Run


async def check_ingresses(run: Run, seconds: float, problems: list[str]) -> list[DeniedIngress]:
    """Return the findings for the status. If the check fails, add that to `problems`."""
    if not run.spec.with_role(Role.INGRESS):
        return []
    try:
        async with asyncio.timeout(seconds), admin_client(run) as client:
            found = await read_denied_ingresses(client)
    except (ApiError, OSError) as error:
        problems.append(f"The annotations of the Ingresses were not checked: {str(error) or 'no response'}")
        return []
    return [
        DeniedIngress(each.kind, each.namespace, each.name, printable("; ".join(map(str, each.denials))), each.command)
        for each in found
    ]
