"""Check a Proxmox cluster, and choose its nodes. Read-only."""

from collections.abc import Mapping, Sequence

from provisioner.errors import InventoryError
from provisioner.machines.cloud.options import CloudOptions
from provisioner.machines.cloud.provider_options import invalid_option
from provisioner.machines.hypervisor.descriptor import Site
from provisioner.machines.hypervisor.network import bridged_network
from provisioner.machines.proxmox.session import Session, denied

_OLDEST = (8, 4)
"""The first release that accepts uploads of disk images."""
_VM_PRIVILEGES = (
    "VM.Allocate", "VM.Audit", "VM.Config.CPU", "VM.Config.Disk", "VM.Config.HWType", "VM.Config.Memory",
    "VM.Config.Network", "VM.Config.Options", "VM.PowerMgmt",
)  # fmt: skip
_CONTENT = {"storage": {"images"}, "upload_storage": {"import", "iso"}}


def choose_site(options: CloudOptions) -> Site:
    """Raises InventoryError, CloudError."""
    if "url" not in options.provider_options:
        raise InventoryError(
            "the address of Proxmox is required",
            why="the provider option url is not set",
            next_step="Add --provider-option url=https://HOST:8006.",
        )
    network, session = bridged_network(options), Session(options.provider_options)
    release = session.get("version")["release"]
    if tuple(map(int, release.split("."))) < _OLDEST:
        raise InventoryError(
            f"Proxmox VE {release} is too old",
            why="its API does not accept disk images",
            next_step=f"Upgrade to {'.'.join(map(str, _OLDEST))} or later.",
        )
    require_permissions(session, options.provider_options)
    online = session.online_nodes()
    nodes = options.zones or tuple(online)
    for node in nodes:
        if node not in online:
            raise InventoryError(
                f"Proxmox has no online node {node}",
                why=f"the online nodes are {', '.join(online)}",
                next_step="Specify some of these with --zones.",
            )
        _require_storage(session, node, options.provider_options)
        _require_bridge(session, node, options.provider_options["bridge"])
    return Site(nodes, network, {})


def require_permissions(session: Session, options: Mapping[str, str]) -> None:
    """Raise DeniedError unless the token can create machines, and can also delete them."""
    require_privileges(session, "/vms", _VM_PRIVILEGES)
    require_privileges(session, f"/storage/{options['storage']}", ["Datastore.AllocateSpace"])
    for_uploads = ["Datastore.Allocate", "Datastore.AllocateTemplate", "Datastore.Audit"]
    require_privileges(session, f"/storage/{options['upload_storage']}", for_uploads)


def require_privileges(session: Session, path: str, privileges: Sequence[str]) -> None:
    granted = session.get("access/permissions", path=path).get(path, {})
    if lacking := [privilege for privilege in privileges if privilege not in granted]:
        raise denied(f"it lacks {', '.join(lacking)} on {path}")


def _require_storage(session: Session, node: str, options: Mapping[str, str]) -> None:
    storages = session.get(f"nodes/{node}/storage")
    content = {storage["storage"]: set(storage["content"].split(",")) for storage in storages if storage.get("active")}
    for key, needed in _CONTENT.items():
        name = options[key]
        if name not in content:
            raise invalid_option(key, f"node {node} has no active storage {name}; it has {', '.join(sorted(content))}")
        if lacking := needed - content[name]:
            raise InventoryError(
                f"cannot use the storage {name}",
                why=f"it does not allow the content {' and '.join(sorted(lacking))}",
                next_step=f"Run `pvesm set {name} --content {','.join(sorted(content[name] | needed))}` on a node, or "
                f"add --provider-option {key}=NAME.",
            )


def _require_bridge(session: Session, node: str, bridge: str) -> None:
    if bridge not in [interface["iface"] for interface in session.get(f"nodes/{node}/network", type="any_bridge")]:
        raise invalid_option("bridge", f"node {node} has no bridge {bridge}, or the token lacks SDN.Use on it")
