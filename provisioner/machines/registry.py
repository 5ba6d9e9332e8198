"""The built-in providers and those of plug-ins. This is the only module that imports their packages."""

import functools
import pkgutil
from collections.abc import Collection

from cluster.cli_support.provider_plugins import installed_plugins
from inventory.model import Provider
from provisioner.errors import InventoryError
from provisioner.machines.cloud.descriptor import CloudDescriptor
from provisioner.machines.descriptor import Feature, ProviderDescriptor
from provisioner.machines.plugins import load_plugin

_BUILT_IN: dict[str, str] = {
    Provider.LOCAL: "local:LocalDescriptor",
    Provider.STATIC: "existing:StaticDescriptor",
    Provider.AWS: "aws.descriptor:AwsDescriptor",
    Provider.HETZNER: "hetzner.descriptor:HetznerDescriptor",
    Provider.LIBVIRT: "libvirt.descriptor:LibvirtDescriptor",
    Provider.PROXMOX: "proxmox.descriptor:ProxmoxDescriptor",
}
"""Each is imported on first use, because a command needs only the provider of its cluster."""


@functools.cache
def _built_in(provider: str) -> ProviderDescriptor:
    descriptor: ProviderDescriptor = pkgutil.resolve_name(f"provisioner.machines.{_BUILT_IN[provider]}")()
    return descriptor


def clouds() -> list[CloudDescriptor]:
    return [descriptor for descriptor in map(_built_in, _BUILT_IN) if isinstance(descriptor, CloudDescriptor)]


def descriptor_of(provider: str) -> ProviderDescriptor:
    """Raises InventoryError if there is no such provider."""
    if provider in _BUILT_IN:
        return _built_in(provider)
    if plugin := load_plugin(provider):
        return plugin
    names = dict.fromkeys([*_BUILT_IN, *sorted(installed_plugins().names)])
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
            why=f"the clouds are {', '.join(cloud.provider for cloud in clouds())}",
            next_step="Specify one of these, or remove the cloud settings.",
        )
    return descriptor


def supporters(features: Collection[Feature]) -> str:
    """Return a sentence that says which providers have all of these features."""
    titles = [descriptor.title for descriptor in map(_built_in, _BUILT_IN) if descriptor.features.issuperset(features)]
    if not titles:
        return "no provider supports this"
    listed = " and ".join(filter(None, (", ".join(titles[:-1]), titles[-1])))
    return f"only {listed} {'supports' if len(titles) == 1 else 'support'} this"
