"""The DNS provider interface. Providers are independent of each other and of Kubernetes."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from federation.dns.edits import Edit
from federation.dns.plan import Change, Observed
from federation.dns.recordsets import Group, RecordSet


class ProviderError(Exception):
    """The provider is unreachable or rejects requests for the entire zone. The message includes the next step."""


class Provider(Protocol):
    def express(self, group: Group) -> Group:
        """Return the part of a group that this provider can represent, for comparison with the zone."""

    def omitted(self, group: Group) -> str:
        """Describe requested features that `express` drops. Empty if there are none."""

    async def check(self) -> Sequence[str]:
        """
        Return warnings about the zone and the connection to it.

        Raises ProviderError if the zone cannot be updated at all.
        """

    async def observe(self, names: Iterable[str]) -> Mapping[str, Observed]:
        """
        Return the zone's records for these names, omitting names without any.

        Raises ProviderError, after which the caller must not assume that any name is free.
        """

    async def apply(self, changes: Iterable[Change]) -> Mapping[str, str]:
        """
        Apply the changes. Return the reason for each name that was rejected or did not change.

        Raises ProviderError.
        """

    async def records_within(self, zone: str, names: Collection[str]) -> Sequence[RecordSet]:
        """Return the records in a subzone: at least its delegation, or else those of `names`. Raises ProviderError."""

    async def edit(self, edits: Sequence[Edit]) -> None:
        """Edit the records of a delegation, which has no owner records. Raises ProviderError."""

    async def run(self) -> None:
        """Run the provider's background work until cancelled."""
