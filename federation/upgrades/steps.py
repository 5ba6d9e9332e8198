"""
The migrations of a federation's store, with one step for each release.

To change the shape of a stored object, add a conversion to the step of the last release that wrote the old shape.
See federation/decisions/0067-migrations.md.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from cluster.client.rest import ApiClient
from cluster.version import version_numbers

Conversion = Callable[[ApiClient], Awaitable[None]]
"""
Rewrites the objects of one old shape at the federation. Raises ApiError, and is then repeated.

No controller runs meanwhile, so it cannot wait for one, and it does not contact a member. It must leave objects of the
current shape unchanged, because a store without a record may be of any release, and a new federation has none.
"""


@dataclass(frozen=True, slots=True)
class Step:
    """What a store needs if this release, or an earlier one, has written to it."""

    release: str
    conversions: Sequence[Conversion] = ()


STEPS = (Step("0.6.0", conversions=()),)


def steps_from(version: str) -> list[Step]:
    """Return the steps for a store that has reached this version, in order. An unknown version needs all of them."""
    return [step for step in STEPS if version_numbers(step.release) >= version_numbers(version)]
