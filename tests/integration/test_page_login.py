"""The credentials that `provision ui` prints, against a running control plane."""

import shutil
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import Forbidden
from cluster.testing import ControlPlane
from provisioner.actions.cluster.login import page_login
from provisioner.state import ClusterHome


async def test_admin_token_has_full_access_and_viewer_token_cannot_read_secrets(
    hanse_control_plane: ControlPlane, tmp_path: Path
) -> None:
    home = ClusterHome(tmp_path, "prod")
    home.pki.mkdir(parents=True)
    shutil.copy(hanse_control_plane.kubeconfig, home.kubeconfig)
    shutil.copy(hanse_control_plane.ca_file, home.pki / "ca.crt")

    admin = await page_login(home, 1, view=False)
    viewer = await page_login(home, 1, view=True)

    assert admin.url == f"{hanse_control_plane.url}/ui/"
    assert [len(fingerprint.split(":")) for fingerprint in viewer.fingerprints] == [32]
    servers, ca_file = (hanse_control_plane.url,), hanse_control_plane.ca_file
    async with ApiClient(ClientConfig(servers=servers, ca_file=ca_file, token=admin.token)) as client:
        await client.list(resources.SECRETS)
    async with ApiClient(ClientConfig(servers=servers, ca_file=ca_file, token=viewer.token)) as client:
        await client.list(resources.NODES)
        with pytest.raises(Forbidden):
            await client.list(resources.SECRETS)
