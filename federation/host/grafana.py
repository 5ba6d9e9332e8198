"""Writes Grafana provisioning files for all member clusters: a data source with a token, and dashboards."""

from pathlib import Path

from cluster.cli_support.grafana.login import make_token, provisioning
from cluster.cli_support.grafana.render import FEDERATION_DASHBOARDS
from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.status_errors import ApiError
from cluster.process.atomic_file import write_atomically
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.errors import UnreachableError
from federation.host.control_plane import client
from federation.host.home import Home
from federation.host.services import url


async def write_grafana_files(home: Home, folder: Path, days: int) -> None:
    """Raises FederateError."""
    address = url(home.require())
    try:
        async with client(home) as api:
            token = await make_token(api, SYSTEM_NAMESPACE, days, {LOCAL: "true"})
            authority = api.config.ca_data
    except (ApiError, TimeoutError) as error:
        raise UnreachableError(
            f"cannot create a Grafana token for federation {home.name}",
            why=str(error),
            next_step=f"Run `federate init {home.name}` to restart failed services.",
        ) from error
    for path, text in provisioning(home.name, address, authority.decode(), token, FEDERATION_DASHBOARDS).items():
        write_atomically(folder / path, text.encode())
