"""`shared-state.json`, which links a local state directory to its shared state."""

from dataclasses import asdict, dataclass, field

from cluster.stored_formats import SHARED_STATE_LINK
from provisioner.sharing.archive import LINK, StateKey
from provisioner.state import ClusterHome
from provisioner.state_files import read_stored, write_stored


@dataclass(frozen=True, kw_only=True, slots=True)
class Link:
    url: str
    endpoint: str
    salt: str
    secret: str = field(repr=False)
    """The derived key in hex. It protects nothing that is not already in the same directory."""
    revision: int = 0
    """The revision that the local files are based on."""
    digest: str = ""
    """The digest of that revision's files."""
    lock_id: str = ""
    """The lock of a local run that is in progress or was killed."""

    @property
    def key(self) -> StateKey:
        return StateKey(bytes.fromhex(self.salt), bytes.fromhex(self.secret))


def read_link(home: ClusterHome) -> Link | None:
    """Return None if the state is not shared."""
    next_step = f"Run `provision state detach {home.name}`, then attach it again."
    return read_stored(home.path / LINK, SHARED_STATE_LINK, lambda content: Link(**content), next_step=next_step)


def write_link(home: ClusterHome, link: Link) -> None:
    write_stored(home.path / LINK, SHARED_STATE_LINK, asdict(link))


def is_shared(home: ClusterHome) -> bool:
    return (home.path / LINK).exists()


def remove_link(home: ClusterHome) -> None:
    (home.path / LINK).unlink()
