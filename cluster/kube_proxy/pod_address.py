"""Find a Pod's IP for an IP family."""

from cluster.machinery.objects import Object
from cluster.net.families import Family


def address_in(status: Object, family: Family) -> str:
    """Return the Pod's IP in the family, or an empty string. `podIP` overrides `podIPs`, which may be older."""
    return family.first_of(
        [status.get("podIP") or "", *(entry.get("ip") or "" for entry in status.get("podIPs") or ())]
    )
