"""The annotations with which users steer a rollout. Pure."""

import re
from dataclasses import dataclass

from cluster.machinery.objects import Object
from federation.placement.rollout.revisions import digest_of
from federation.placement.rollout.state import Rollout

APPROVE = "federation.hanse.io/approve"
"""A stage's token approves it. So does STAGE/NUMBER, unless it was set before the rollout started."""
SKIP = "federation.hanse.io/skip-stage"
"""A stage's token lets the rollout continue without it, if none of its clusters can be updated."""
PAUSE = "federation.hanse.io/rollout-paused"
"""While it is "true", no further cluster starts to update."""
RETRY = "federation.hanse.io/retry-rollout"
"""Each new value starts the rollout again."""
FAST_ROLLBACK = "federation.hanse.io/fast-rollback"
"""While it is "true", a return to the revision before the last complete rollout passes no stages."""
_NUMBER = re.compile(r"[^/]+/([0-9]{1,9})(?:-\w+)?")


@dataclass(frozen=True, slots=True)
class Requests:
    approval: str = ""
    skip: str = ""
    paused: bool = False
    retry: str | None = None
    fast_rollback: bool = False

    @property
    def approved_number(self) -> int:
        """The number of the rollout that the approval names. No later rollout may get it."""
        match = _NUMBER.fullmatch(self.approval)
        return int(match[1]) if match else 0

    def approves(self, rollout: Rollout, stage: str) -> bool:
        return self.approval in (token_of(rollout, stage), f"{stage}/{rollout.number}")

    def skips(self, rollout: Rollout, stage: str) -> bool:
        return self.skip == token_of(rollout, stage)


def requests_of(template: Object) -> Requests:
    annotations = template["metadata"].get("annotations") or {}
    return Requests(
        approval=annotations.get(APPROVE) or "",
        skip=annotations.get(SKIP) or "",
        paused=annotations.get(PAUSE) == "true",
        retry=annotations.get(RETRY),
        fast_rollback=annotations.get(FAST_ROLLBACK) == "true",
    )


def token_of(rollout: Rollout, stage: str) -> str:
    """Return the name of one stage of one rollout. A restore may repeat the number, but not the hash."""
    return f"{stage}/{rollout.number}-{digest_of(rollout.cause)[:8]}"
