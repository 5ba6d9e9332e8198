"""The record of the version that a federation's store has reached. Functions raise ApiError."""

from dataclasses import dataclass

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient, get_or_none
from federation.api.kinds import SYSTEM_NAMESPACE

NAME = "store-version"
"""A ConfigMap in the system namespace. It is in the store, so a backup has the record that belongs to its objects."""


@dataclass(frozen=True, slots=True)
class StoreVersion:
    version: str = ""
    """The release whose shapes all objects have. Empty if it is unknown."""
    converted_from: str = ""
    """The version before the last conversion."""
    epoch: int | None = None
    """The term of the leader that wrote the record, if the controller managers elect one."""

    def certain_version(self, epoch: int | None) -> str:
        """
        Return the version that the leader of this term can rely on.

        Hanse 0.6.0 and earlier do not write the record. A term without it may therefore have had such a leader, during
        an upgrade of the hosts or after a rollback, and that leader has written old shapes again.
        """
        has_gap = epoch is not None and (self.epoch is None or epoch - self.epoch not in (0, 1))
        return self.converted_from if has_gap else self.version


async def read_version(federation: ApiClient) -> StoreVersion:
    data = (await get_or_none(federation, CONFIG_MAPS, NAME, SYSTEM_NAMESPACE) or {}).get("data") or {}
    epoch = data.get("epoch", "")
    return StoreVersion(data.get("version", ""), data.get("convertedFrom", ""), int(epoch) if epoch.isdigit() else None)


async def write_version(federation: ApiClient, record: StoreVersion) -> None:
    epoch = "" if record.epoch is None else str(record.epoch)
    applied = {
        "apiVersion": CONFIG_MAPS.api_version,
        "kind": CONFIG_MAPS.kind,
        "metadata": {"name": NAME, "namespace": SYSTEM_NAMESPACE},
        "data": {"version": record.version, "convertedFrom": record.converted_from, "epoch": epoch},
    }
    await federation.apply(CONFIG_MAPS, applied, field_manager="federation-upgrades")
