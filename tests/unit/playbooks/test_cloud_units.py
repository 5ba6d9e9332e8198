"""Cloud settings in the masters' units."""

import pathlib
import re

import jinja2

import playbooks
from cluster.controller_manager.__main__ import parse, settings_of
from inventory.ansible_export import cluster_variables
from inventory.model import Provider
from inventory.sources.cloud import MADE, TOKEN, CloudSettings, cloud_cluster

TEMPLATES = pathlib.Path(playbooks.__path__[0]) / "roles" / "control_plane" / "templates"


def unit(control_role: str, provider: Provider = Provider.AWS) -> str:
    settings = CloudSettings(
        cluster_id="1-2", region="r", zones=("r-a",), instance_type="x", image="ami-1", control_role=control_role
    )
    shared = cluster_variables(cloud_cluster("prod", 1, settings, "/key", provider=provider))
    environment = jinja2.Environment(loader=jinja2.FileSystemLoader(TEMPLATES), trim_blocks=True)
    return environment.get_template("kube-controller-manager.service.j2").render(hanse_cluster=shared, hanse_host={})


def test_controller_manager_uses_the_cloud_only_with_a_role() -> None:
    asking, silent = unit(MADE).splitlines(), unit("").splitlines()

    added = ["  --cloud=aws \\", "  --cloud-cluster-id=1-2 \\", "Environment=AWS_DEFAULT_REGION=r"]
    assert [line for line in asking if line not in silent] == added
    assert [line for line in silent if line not in asking] == []


def test_controller_manager_reads_its_flags() -> None:
    flags = re.findall(r"--(?:cloud|addons)\S*", unit(TOKEN, Provider.HETZNER))
    from_flags = settings_of(parse(["--kubeconfig=k", *flags, "--api-virtual-address=192.0.2.9"]))
    assert (from_flags.cloud, from_flags.cloud_cluster_id) == ("hetzner", "1-2")


def test_readyz_is_anonymous_only_behind_a_load_balancer() -> None:
    for name in ("", "api.example.com"):
        settings = CloudSettings(
            cluster_id="1", region="r", zones=("r-a",), instance_type="x", image="i", load_balancer=name
        )
        assert ("anonymous_readyz" in cluster_variables(cloud_cluster("prod", 1, settings, "/key"))) == bool(name)
