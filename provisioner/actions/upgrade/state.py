"""The progress of an unfinished upgrade, for `provision status` and for the message after Ctrl-C. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass

from provisioner.releases import ReleaseState, resume_options
from provisioner.state import ClusterHome


@dataclass(frozen=True, slots=True)
class UpgradeState:
    """The field names are keys in the JSON output of `provision status`."""

    going_to: str
    back_to: str
    paused_after: str
    """The pause point; empty if the upgrade was interrupted."""
    there: tuple[str, ...]
    """The hosts that have the new release. After an interruption, the last of them may be incomplete."""
    waiting: tuple[str, ...]
    ways: str = ""
    """The commands that resume and revert the upgrade."""
    back: bool = False
    """The upgrade is a rollback."""


def upgrade_state(home: ClusterHome, kept: ReleaseState | None, releases: Mapping[str, str]) -> UpgradeState | None:
    """Return None if no upgrade is in progress. `releases` has each host's release, which is empty if it is unknown."""
    if kept is None or not kept.going_to:
        return None
    done = tuple(name for name, release in releases.items() if release == kept.going_to)
    waiting = tuple(name for name in releases if name not in done)
    paused_after = kept.paused_after if kept.paused else ""
    ways = resume_options(home, kept)
    return UpgradeState(kept.going_to, kept.current.digest, paused_after, done, waiting, ways, kept.back)


def summarize_upgrade(state: UpgradeState) -> str:
    progress = f"is paused after {state.paused_after}" if state.paused_after else "did not finish"
    return f"The {'rollback' if state.back else 'upgrade'} to {state.going_to} {progress}."


def describe_upgrade(state: UpgradeState) -> str:
    """Describe the progress and the commands that resume or revert the upgrade."""
    done, others = ", ".join(state.there) or "no host", ", ".join(state.waiting) or "the last steps"
    return f"{summarize_upgrade(state)} Done: {done}; remaining: {others}. Run {state.ways}."
