"""Generate the files that an external Grafana needs for a cluster: a data source with credentials, and dashboards."""

from pathlib import Path

from cluster.cli_support.grafana.login import make_token, provisioning
from cluster.cli_support.grafana.render import CLUSTER_DASHBOARDS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from cluster.process.atomic_file import write_atomically
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.run import Run


async def write_grafana_files(run: Run, folder: Path, days: int) -> None:
    """Write the Grafana provisioning files to `folder`. Raises ProvisionError."""
    home = run.home
    if run.spec.monitoring is None:
        raise ProvisionError(
            f"monitoring is not enabled for cluster {home.name}",
            why="Grafana needs the cluster's Prometheus",
            next_step=f"Run `{home.reconcile_command} --monitoring` first.",
        )
    try:
        async with ApiClient.from_kubeconfig(home.kubeconfig) as api:
            token = await make_token(api, "kube-system", days)
    except (ApiError, TimeoutError) as error:
        raise HostUnreachableError(
            f"cannot get a Grafana token from cluster {home.name}",
            why=str(error),
            next_step=f"`provision status {home.name}` shows which API servers are reachable.",
        ) from error
    server = load_kubeconfig(home.kubeconfig).servers[0]
    authority = (home.pki / "ca.crt").read_text()
    for path, text in provisioning(home.name, server, authority, token, CLUSTER_DASHBOARDS).items():
        write_atomically(folder / path, text.encode())
