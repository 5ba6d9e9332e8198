"""The client with which commands reach a cluster's API."""

from cluster.client.rest import ApiClient
from provisioner.run import Run


def admin_client(run: Run) -> ApiClient:
    return ApiClient.from_kubeconfig(str(run.home.path / "admin.conf"), user_agent="provision")
