"""The built-in providers and those of plug-ins. This is the only module that imports their packages."""

from collections.abc import Collection

from cluster.cli_support.provider_plugins import installed_plugins
from provisioner.errors import InventoryError
from provisioner.machines.aws.descriptor import AwsDescriptor
from provisioner.machines.cloud.descriptor import CloudDescriptor
from provisioner.machines.descriptor import Feature, ProviderDescriptor
from provisioner.machines.existing import StaticDescriptor
from provisioner.machines.hetzner.descriptor import HetznerDescriptor
from provisioner.machines.libvirt.descriptor import LibvirtDescriptor
from provisioner.machines.local import LocalDescriptor
from provisioner.machines.plugins import load_plugin
from provisioner.machines.proxmox.descriptor import ProxmoxDescriptor

DESCRIPTORS: tuple[ProviderDescriptor, ...] = (
    LocalDescriptor(),
    StaticDescriptor(),
    AwsDescriptor(),
    HetznerDescriptor(),
    LibvirtDescriptor(),
    ProxmoxDescriptor(),
)
CLOUDS = tuple(descriptor for descriptor in DESCRIPTORS if isinstance(descriptor, CloudDescriptor))


def descriptor_of(provider: str) -> ProviderDescriptor:
    """Raises InventoryError if there is no such provider."""
    for descriptor in DESCRIPTORS:
        if descriptor.provider == provider:
            return descriptor
    if plugin := load_plugin(provider):
        return plugin
    names = dict.fromkeys([*(descriptor.provider for descriptor in DESCRIPTORS), *sorted(installed_plugins().names)])
    raise InventoryError(
        f"there is no provider {provider}",
        why=f"the providers are {', '.join(names)}",
        next_step="Specify one of these, or install the provider's plug-in in the same environment as Hanse.",
    )


def cloud_of(provider: str) -> CloudDescriptor:
    """Raises InventoryError unless the provider is a cloud."""
    descriptor = descriptor_of(provider)
    if not isinstance(descriptor, CloudDescriptor):
        raise InventoryError(
            f"provider {provider} is not a cloud",
            why=f"the clouds are {', '.join(cloud.provider for cloud in CLOUDS)}",
            next_step="Specify one of these, or remove the cloud settings.",
        )
    return descriptor


def supporters(features: Collection[Feature]) -> str:
    """Return a sentence that says which providers have all of these features."""
    titles = [descriptor.title for descriptor in DESCRIPTORS if descriptor.features.issuperset(features)]
    if not titles:
        return "no provider supports this"
    listed = " and ".join(filter(None, (", ".join(titles[:-1]), titles[-1])))
    return f"only {listed} {'supports' if len(titles) == 1 else 'support'} this"
