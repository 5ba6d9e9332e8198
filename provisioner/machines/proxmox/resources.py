"""The images that a cluster needs on Proxmox, and the settings of its VMs. Pure."""

from collections.abc import Mapping

from inventory.sources.cloud import CloudSettings
from provisioner.machines.cloud.driver import CloudResource
from provisioner.machines.hypervisor.images import short_checksum
from provisioner.machines.hypervisor.machine import VirtualMachine

IMAGE, ROOT_DISK = "image", "scsi0"


def image_on(node: str, image: str) -> str:
    """Return the name of a node's copy of an image. Each node gets its own, because storage may not be shared."""
    return f"{short_checksum(image)}-{node}"


def image_resources(settings: CloudSettings) -> list[CloudResource]:
    uses = [(settings.image, settings.zones), *((pool.image, pool.zones) for pool in settings.machine_of_host.values())]
    copies = {image_on(node, image): {IMAGE: image, "node": node} for image, nodes in uses for node in nodes}
    return [CloudResource(f"{IMAGE}/{name}", copy) for name, copy in copies.items()]


def vm_parameters(machine: VirtualMachine, options: Mapping[str, str], image: str, seed: str) -> dict[str, str | int]:
    """`image` and `seed` are volume IDs. The seed is a SCSI drive, because cloud kernels have no IDE driver."""
    vlan = f",tag={options['vlan']}" if "vlan" in options else ""
    return {
        "name": machine.name,
        "ostype": "l26",
        "onboot": 1,
        "cpu": options["cpu"],
        "cores": machine.cpus,
        "memory": machine.memory_gib * 1024,
        "scsihw": "virtio-scsi-pci",
        ROOT_DISK: f"{options['storage']}:0,import-from={image},discard=on",
        "scsi1": f"{seed},media=cdrom",
        "boot": f"order={ROOT_DISK}",
        "net0": f"virtio={machine.mac},bridge={options['bridge']}{vlan}",
        "serial0": "socket",  # Debian's cloud images need a serial console to grow their root file system
    }
