"""What the user asks of `federate protect`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.data.repositories.repository import Bucket
from federation.applications.description.settings import Choices
from federation.errors import WrongInputError


@dataclass(frozen=True, kw_only=True, slots=True)
class Options(Choices):
    """An empty option keeps the value of an earlier run, or else has its default."""

    cluster: str = ""
    standbys: Sequence[str] = ()
    bucket: Bucket | None = None
    password: str = field(default="", repr=False)
    """Used only for a repository that already exists."""
    share_keys: bool = False
    """Whether the user accepts that namespaces can delete each other's backups."""
    receivers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The URL for each key of the notifications' Secret."""
    check: str = ""
    check_from: str = ""
    check_image: str = ""
    convert: bool = False
    privileged: bool = False


def rejected(why: str, next_step: str) -> WrongInputError:
    return WrongInputError("nothing was changed", why=why, next_step=next_step)
