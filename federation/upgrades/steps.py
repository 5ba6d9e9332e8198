"""
The migrations of a federation's store, with one step for each release.

To change the shape of a stored object, add a conversion to the step of the last release that wrote the old shape.
See federation/decisions/0067-migrations.md.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from cluster.client.rest import ApiClient
from cluster.version import version_numbers
from federation.upgrades import from_0_1, from_0_2, from_0_5
from federation.upgrades.change import Check
from federation.upgrades.from_0_4 import converted_claims, deletions
from federation.upgrades.from_0_6 import (
    exported_services,
    pod_security,
    quotas,
    secret_users,
    shared_keys,
    specs,
    volumes,
)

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
    """The leading controller manager runs them once, before its controllers."""
    checks: Sequence[Check] = ()
    """`federate upgrade` prints their changes, and records the settings that they ask for."""


STEPS = (
    Step("0.1.0", conversions=(from_0_1.convert_rollouts,)),
    Step("0.2.0", checks=(from_0_2.unfinished_moves,)),
    Step(
        "0.4.0",
        conversions=(deletions.convert_restores, deletions.record_deleted_claims),
        checks=(converted_claims.check,),
    ),
    Step("0.5.0", conversions=(from_0_5.move_states,)),
    Step(
        "0.6.0",
        conversions=(specs.convert_specs,),
        checks=(
            volumes.check_volumes,
            secret_users.check_secret_users,
            quotas.check_quotas,
            pod_security.privileged_namespaces,
            exported_services.check,
            shared_keys.check,
            specs.check,
        ),
    ),
)


def steps_from(version: str) -> list[Step]:
    """Return the steps for a store that has reached this version, in order. An unknown version needs all of them."""
    return [step for step in STEPS if version_numbers(step.release) >= version_numbers(version)]
