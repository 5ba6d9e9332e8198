"""The kernel parameters that the operator has set in the inventory, which kube-proxy does not undo."""

from pathlib import Path

FILE = Path("/etc/sysctl.d/99-zz-hanse.conf")


def is_set_by_inventory(name: str, value: int) -> bool:
    try:
        return f"{name} = {value}" in FILE.read_text().splitlines()
    except FileNotFoundError:
        return False
