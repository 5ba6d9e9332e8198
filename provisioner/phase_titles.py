"""Display titles of phases. Phase names appear in JSON output and ledgers, so they never change."""

INSTALL_FILES = "Lay down files"
CREATE_NETWORK = "Make the network"

_TITLES = {INSTALL_FILES: "Install files", CREATE_NETWORK: "Create the network"}


def display_title(phase: str) -> str:
    """Return the title that users see for a phase."""
    return _TITLES.get(phase, phase)
