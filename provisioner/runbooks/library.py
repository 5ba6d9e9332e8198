"""The runbooks that come with Hanse."""

from pathlib import Path

import playbooks
from provisioner.errors import InventoryError
from provisioner.runbooks.page import Runbook, read_page

FOLDER = Path(playbooks.__path__[0]) / "runbooks"
OLD_NAMES = {"replace_first_master": "replace_master"}
"""Former runbook names that scripts may still use, mapped to the runbooks that replaced them."""


def runbook_names() -> list[str]:
    return sorted(path.stem for path in FOLDER.glob("*.md"))


def runbook(name: str) -> Runbook:
    """Load a runbook. Raises InventoryError if it does not exist. A malformed runbook is a bug in Hanse."""
    name = OLD_NAMES.get(name, name)
    if name not in runbook_names():
        raise InventoryError(
            f"there is no runbook {name}",
            why=f"the available runbooks are {', '.join(runbook_names())}",
            next_step="`provision runbook show` shows what each is for.",
        )
    return read_page(name, (FOLDER / f"{name}.md").read_text())
