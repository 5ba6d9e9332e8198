"""Load a provider from an entry point. Only the requested one is imported, so a broken plug-in affects no other."""

from cluster.cli_support.provider_plugins import installed_plugins
from provisioner.errors import InventoryError
from provisioner.machines.cloud.descriptor import CloudDescriptor


def load_plugin(name: str) -> CloudDescriptor | None:
    """Return the descriptor, or None if no package has this provider. Raises InventoryError if it is unusable."""
    entries = list(installed_plugins().select(name=name))
    if not entries:
        return None
    if len(entries) > 1:
        raise _unusable(name, f"several packages provide it: {', '.join(sorted(entry.value for entry in entries))}")
    [entry] = entries
    try:
        descriptor = entry.load()()
    except Exception as error:
        raise _unusable(name, f"{entry.value} raised {type(error).__name__}: {error}") from error
    if not isinstance(descriptor, CloudDescriptor):
        raise _unusable(name, f"{entry.value} is not a subclass of CloudDescriptor")
    if getattr(descriptor, "provider", "") != name or not hasattr(descriptor, "title"):
        raise _unusable(name, f'{entry.value} must set `provider = Provider("{name}")` and `title`')
    return descriptor


def _unusable(name: str, why: str) -> InventoryError:
    return InventoryError(
        f"cannot load the plug-in for provider {name}",
        why=why,
        next_step="Install one version of the plug-in that supports this version of Hanse.",
    )
