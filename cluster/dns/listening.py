"""Assign the cluster DNS address to a dummy interface, so that every node serves its own pods."""

import re
import subprocess
from collections.abc import Set


class InterfaceError(Exception):
    """The interface could not be created. Give the process CAP_NET_ADMIN, or create the interface in advance."""


# Some kernels lack dummy interfaces and a container cannot load the module. A bridge without ports also works.
KINDS = ("dummy", "bridge")


def ensure_address(interface: str, address: str) -> bool:
    """
    Assign the address to a dedicated interface unless the host already has it. Return whether anything changed.

    Raises InterfaceError with the error output of `ip`.
    """
    if _addresses("up", "to", address):
        return False
    own, skip_dad = (f"{address}/128", ["nodad"]) if ":" in address else (f"{address}/32", [])
    failures = []
    for kind in KINDS:
        failure = _ip("link", "add", interface, "type", kind)
        if not failure:
            break
        failures.append(failure)
    failure = failures[-1] if len(failures) == len(KINDS) and "exists" not in failures[-1] else ""
    failure = failure or _ip("address", "replace", own, "dev", interface, *skip_dad)
    failure = failure or _ip("link", "set", interface, "up")
    if failure:
        raise InterfaceError(
            f"cannot listen on {address}: {failure}. Run as root, or create {interface} with {own} first."
        )
    return True


def set_view_addresses(interface: str, addresses: Set[str]) -> bool:
    """Give the interface only these further IPv4 addresses. Return whether any changed. Raises InterfaceError."""
    label = ("label", f"{interface}:v")
    present = _addresses(*label)
    for verb, changed in (("delete", present - addresses), ("add", addresses - present)):
        for address in changed:
            if failure := _ip("address", verb, f"{address}/32", "dev", interface, *label):
                raise InterfaceError(failure)
    return present != addresses


def _addresses(*selector: str) -> set[str]:
    listed = subprocess.run(["ip", "-o", "address", "show", *selector], capture_output=True, text=True, check=False)
    return set(re.findall(r"inet6? ([\da-f.:]+)", listed.stdout))


def _ip(*arguments: str) -> str:
    """Run `ip`. Return an empty string on success, otherwise the command and its error output."""
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True, check=False)
    return f"`ip {' '.join(arguments)}` failed: {done.stderr.strip()!r}" if done.returncode else ""
