"""The kernel parameters that the operator has set in the inventory or on the host, which kube-proxy respects."""

import contextlib
import re
from pathlib import Path

from cluster.net.families import IPV4, Family

FILE = Path("/etc/sysctl.d/99-zz-hanse.conf")
_OWN_FILE = "90-hanse.conf"
_HOST_FILES = ("etc/sysctl.conf", "etc/ufw/sysctl.conf", "etc/sysctl.d/*.conf", "usr/lib/sysctl.d/*.conf")


def is_set_by_inventory(name: str, value: int) -> bool:
    try:
        return f"{name} = {value}" in FILE.read_text().splitlines()
    except FileNotFoundError:
        return False


def is_forwarding_set_by_host(family: Family, root: Path = Path("/")) -> bool:
    """Return whether the host's configuration would turn on forwarding without Hanse."""
    names = "ip_forward|conf.all.forwarding" if family is IPV4 else "conf.all.forwarding"
    line = re.compile(rf"^[ \t]*-?net.ipv{family.version}.({names})[ \t]*=[ \t]*1[ \t]*$", re.MULTILINE)
    for path in (path for pattern in _HOST_FILES for path in root.glob(pattern) if path.name != _OWN_FILE):
        with contextlib.suppress(OSError):  # a dangling link sets nothing
            if line.search(path.read_text(errors="replace")):
                return True
    return False
