"""The cloud-init user data for a machine's first boot."""

import dataclasses
import json
from collections.abc import Sequence

from provisioner.machines.cloud.driver import CloudResource


def user_data(name: str, identity: str, at_boot: str = "") -> str:
    """Return user data that sets the host name and SSH host key, and runs `at_boot` on every boot."""
    indented = "".join(f"    {line}\n" for line in identity.strip().splitlines())
    script = "".join(f"    {line}\n" for line in at_boot.splitlines())
    return (
        f"#cloud-config\nhostname: {name}\npreserve_hostname: false\nssh_deletekeys: true\n"
        f"ssh_genkeytypes: [ed25519]\n"
        f"ssh_keys:\n  ed25519_private: |\n{indented}" + (f"bootcmd:\n  - |\n{script}" if script else "")
    )


def with_login_keys(resource: CloudResource, keys: Sequence[str]) -> CloudResource:
    """Make a machine accept only these keys. The key that the cloud stores for the cluster may have been replaced."""
    if not (text := resource.settings.get("user_data", "")).startswith("#cloud-config"):
        return resource
    text += f"\nallow_public_ssh_keys: false\nssh_authorized_keys: {json.dumps(keys)}\n"
    return dataclasses.replace(resource, settings={**resource.settings, "user_data": text})
