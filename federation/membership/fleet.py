"""The clients for a federation and its members, as a command uses them."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.errors import UnreachableError, WrongInputError
from federation.membership.member_clients import Member


@dataclass(frozen=True, slots=True)
class Fleet:
    federation: ApiClient
    clusters: Mapping[str, Object]
    members: Mapping[str, Member]
    """Members for which a client could be created."""
    errors: Mapping[str, str] = field(default_factory=dict)
    """The error for each other member."""

    def member(self, name: str) -> Member:
        """Return a member's client. Raises WrongInputError if it is unknown, UnreachableError if it is unusable."""
        if name in self.members:
            return self.members[name]
        if name in self.errors:
            raise UnreachableError(
                f"cannot connect to cluster {name}",
                why=self.errors[name],
                next_step="Check its health with `federate status`.",
            )
        raise member_not_found_error(name)


def member_not_found_error(name: str) -> WrongInputError:
    return WrongInputError(
        f"cluster {name} not found",
        why="it is not a member of this federation",
        next_step="List the members with `federate status`.",
    )
