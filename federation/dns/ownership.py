"""
Owner records: a TXT record below each name identifies who manages it. Pure.

    _fedowner.web.shop.fed.svc.example.com  TXT  "heritage=hanse,owner=<federation uid>,gen=<n>,obj=shop/web"

The record is on a subdomain because a CNAME cannot share its name. The generation only increases, and its high bits are
the leader's epoch, which fences earlier leaders.
"""

import secrets
from dataclasses import dataclass

PREFIX = "_fedowner"
EPOCH_SIZE = 1 << 32
"""Number of generations available to one leader."""


@dataclass(frozen=True, slots=True)
class Owner:
    federation: str
    """UID of the federation."""
    generation: int
    obj: str
    """namespace/name of the Service."""

    def text(self) -> str:
        return f"heritage=hanse,owner={self.federation},gen={self.generation},obj={self.obj}"


def owner_name(name: str) -> str:
    return f"{PREFIX}.{name}"


def portable_owner_name(name: str) -> str:
    """Return the owner name for providers that may accept an asterisk only as the first label."""
    return f"{PREFIX}-wildcard{name[1:]}" if name.startswith("*.") else owner_name(name)


def wildcard_probe(name: str) -> str:
    """
    Return a random unused name that has the same records as `name` if those come from a wildcard above it.

    That is a sibling, except for a name that is itself a wildcard and so matches its own siblings.
    """
    return f"_{secrets.token_hex(8)}.{name if name.startswith('*.') else name.partition('.')[2]}"


def read_owner(text: str) -> Owner | None:
    """Parse an owner record. Return None for an unrelated TXT value."""
    fields = dict(part.split("=", 1) for part in text.split(",") if "=" in part)
    number = fields.get("gen", "")
    if fields.get("heritage") != "hanse" or not fields.get("owner") or not (number.isascii() and number.isdigit()):
        return None
    return Owner(fields["owner"], int(number), fields.get("obj", ""))


def foreign_owner_message(name: str, owner: Owner | None) -> str:
    """Return the message for a name that has another owner. `owner` is None if it has no owner record."""
    holder = f"federation {owner.federation}" if owner else "an unknown owner (no owner record)"
    return f"the name {name} belongs to {holder}; remove it there, or choose another name"


def next_generation(epoch: int | None, before: int | None) -> int | None:
    """
    Return the generation that the leader of `epoch` writes after `before`, which is None for a new name.

    Return None if `before` is from a later leader, in which case this one must not write. Without leader election
    (`epoch` is None) there is a single writer, which increments the existing generation.
    """
    if epoch is None:
        return 0 if before is None else before + 1
    first = epoch * EPOCH_SIZE
    if before is None:
        return first
    if before // EPOCH_SIZE > epoch:
        return None
    return max(first, before + 1)
