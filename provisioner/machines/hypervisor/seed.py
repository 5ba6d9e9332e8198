"""The seed image, from which cloud-init's NoCloud data source configures a virtual machine on its first boot."""

import io
import json

import yaml

from provisioner.machines.cloud.first_boot import user_data
from provisioner.machines.hypervisor.machine import VirtualMachine


def seed_files(machine: VirtualMachine, login_key: str) -> dict[str, str]:
    """Return the files by name. `login_key` is the operator's public key."""
    user = {
        "name": machine.user,
        "shell": "/bin/bash",
        "sudo": "ALL=(ALL) NOPASSWD:ALL",
        "ssh_authorized_keys": [login_key],
    }
    # No name server knows the machine, and sudo looks up its name.
    settings = {"users": [user], "manage_etc_hosts": "localhost"}
    subnet = {
        "type": "static",
        "address": machine.address,
        "gateway": machine.gateway,
        "dns_nameservers": machine.name_servers,
    }
    interface = {"type": "physical", "name": "eth0", "mac_address": machine.mac, "subnets": [subnet]}
    return {
        "user-data": user_data(machine.name, machine.identity) + yaml.safe_dump(settings),
        "meta-data": json.dumps({"instance-id": machine.name, "local-hostname": machine.name}),
        "network-config": json.dumps({"version": 1, "config": [interface]}),
    }


def seed_image(machine: VirtualMachine, login_key: str) -> bytes:
    """Return an ISO 9660 image with the label that cloud-init looks for."""
    from pycdlib.pycdlib import PyCdlib

    iso, image = PyCdlib(), io.BytesIO()
    iso.new(vol_ident="cidata", joliet=3, rock_ridge="1.09")
    for name, text in seed_files(machine, login_key).items():
        content = text.encode()
        iso.add_fp(io.BytesIO(content), len(content), f"/{name[:4].upper()}.;1", rr_name=name, joliet_path=f"/{name}")
    iso.write_fp(image)
    iso.close()
    return image.getvalue()
