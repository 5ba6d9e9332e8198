"""Find the components of a cluster that their upstream projects no longer support. Pure."""

from collections.abc import Sequence
from datetime import date

from inventory.fields import COMPONENTS
from inventory.model import Role
from provisioner.actions.status.model import HostStatus, Remedy, UnsupportedComponent
from provisioner.bundle.builds import CONTAINERD_VERSION, Builds, Pinned
from provisioner.bundle.versions import minor_of

END_OF_LIFE: dict[str, dict[tuple[int, int], date | None]] = {
    "containerd": {
        (1, 7): date(2026, 9, 1),
        (2, 0): date(2027, 3, 1),
        (2, 1): date(2026, 7, 3),
        (2, 2): date(2026, 11, 6),
        (2, 3): date(2028, 4, 30),
    },
    "runc": {(1, 2): date(2026, 6, 19), (1, 3): date(2026, 10, 31), (1, 4): date(2027, 4, 30)},
    "etcd": {(3, 4): date(2026, 6, 1), (3, 5): date(2027, 7, 8)},
    "prometheus": {(3, 5): date(2026, 7, 31), (3, 13): date(2027, 7, 31)},
    "haproxy": {(2, 6): date(2027, 4, 1), (3, 0): date(2029, 4, 1)},
    "python": {(3, 11): date(2027, 10, 31), (3, 13): date(2029, 10, 31)},
}
"""
The last day of support for each minor version, or None if it is not set yet. Versions before the first are unsupported.

Sources: endoflife.date, and runc's RELEASES.md, by which a version ends with the release of its third successor. runc
schedules those for the end of April and October, and the notes of 1.5.0 confirm the date for 1.3.
"""
_ROLES = {"containerd": Role.NODE, "runc": Role.NODE, "haproxy": Role.NODE, "etcd": Role.ETCD}


def unsupported_components(
    hosts: Sequence[HostStatus], today: date, builds: Builds, *, monitoring: bool
) -> list[UnsupportedComponent]:
    """Return each unsupported version once. Every release contains all components, but only those in use count."""
    in_use = {
        (component, version)
        for host in hosts
        for component, version in host.components.items()
        if component in END_OF_LIFE and (monitoring or component != "prometheus")
        if component not in _ROLES or _ROLES[component] in host.roles
    }
    unsupported = []
    for component, version in sorted(in_use):
        ends, minor = END_OF_LIFE[component], minor_of(version)
        end = ends.get(minor)
        if minor < min(ends) or (end is not None and end < today):
            day = end.isoformat() if end else ""
            unsupported.append(UnsupportedComponent(component, version, day, _remedy(component, minor, builds)))
    return unsupported


def _remedy(component: str, minor: tuple[int, int], builds: Builds) -> Remedy:
    if component == "containerd" and builds.may_pin:
        if builds.pinned is Pinned.UNUSED:
            return Remedy.NOT_NEEDED
        if minor < minor_of(CONTAINERD_VERSION):
            return Remedy.UPGRADE
    return Remedy.COMPONENTS if component in COMPONENTS else Remedy.NEWER_HANSE
