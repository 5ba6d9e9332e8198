"""The hosts and the inventory that the tests of this folder share."""

import pathlib

import yaml

from provisioner.machines.base_image import DEFAULT_IMAGE, BaseImage
from tests.machines.bastion_hosts import USER
from tests.machines.conftest import Done
from tests.machines.plain_hosts import Hosts
from tests.machines.sites import MINIMAL_DEBIAN_13

MASTER, OLD, MINIMAL = range(3)
IMAGES = (DEFAULT_IMAGE, BaseImage("bullseye"), MINIMAL_DEBIAN_13)


def write_inventory(hosts: Hosts, path: pathlib.Path, *, direct: bool = False, **settings: object) -> str:
    """Unless it is `direct`, the master is the bastion of all hosts, and the user needs a password for sudo."""
    master = hosts.spec.hosts[MASTER]
    roundabout = {} if direct else {"user": USER, "become": True, "bastion": f"{USER}@{master.address}:22"}
    inventory = {
        "ssh": {"key": str(hosts.home.ssh_key), **roundabout},
        "hosts": [
            {
                "name": host.name,
                "address": host.address,
                "roles": ["node", *["control_plane", "etcd"] * (host is master)],
            }
            for host in hosts.spec.hosts
        ],
        "hardening": "cis",
        "monitoring": True,
        "network": {"ingress": True},
        "logs": {"to": "gelf+udp://127.0.0.1:12201"},
        "bgp": {"asn": 64512, "routers": [{"address": f"{master.address.rpartition('.')[0]}.250", "asn": 64513}]},
    }
    path.write_text(yaml.safe_dump(inventory | settings))
    return str(path)


def assert_error(done: Done, code: int, *message: str) -> None:
    assert done.code == code, f"exit code {done.code}: {done.err}{done.out}"
    for words in message:
        assert words in done.err, done.err
    assert "Traceback" not in done.err
