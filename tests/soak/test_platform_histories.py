"""Platform histories hold their properties, and each property fails without its safeguard."""

import os
from unittest import mock

import pytest

from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.platform_history import run_platform_history
from tests.federations.simulated.published_site import MISLED
from tests.federations.simulated.staged_application import MISSING, SPREAD, UNADMITTED
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_PLATFORM_HISTORIES", "30"))
SAFEGUARDS = {
    "placement.rollout.gates._is_approved": (lambda *_: True, UNADMITTED, ["staged image"]),
    "controllers.placement.rollouts.observation.Observer.evacuated": (
        lambda _: {},
        UNADMITTED,
        ["lose canary", "staged image", "approve"],
    ),
    "controllers.member_sync.rendering.with_overrides_patch": (
        lambda latest, *_: latest,
        UNADMITTED,
        ["overridden password", "restore"],
    ),
    "placement.rollout.starts._is_same_attempt": (
        lambda _, inputs: bool(inputs.stages),
        SPREAD,
        ["staged bad image", "lose policy"],
    ),
    "controllers.placement.rollouts.held_dependencies.HeldDependencies.user_of": (
        mock.AsyncMock(return_value=None),
        MISSING,
        ["prune"],
    ),
    "controllers.member_sync.writes.protect_data": (
        mock.AsyncMock(return_value=False),
        "unasked",
        ["move", "taint"],
    ),
    "controllers.placement.decide.are_ready": (lambda *_: True, "removed a ready Pod", ["move", "move", "move"]),
    "controllers.member_sync.guards.write_guard.WriteGuard.blocks_writes": (
        lambda _: "",
        "by a restored store",
        ["restore", "restore"],
    ),
    "caches.effective_policy.restricted": (lambda policy, *_: policy, "has the tenant's", ["approve"]),
    "controller_manager.share_quotas.next_shares": (
        lambda total, members: dict.fromkeys(members, total),
        "Pods with a quota",
        ["tenant exceeds quota"],
    ),
    "apiserver.admission.policy_authors.PolicyAuthors._allows": (
        mock.AsyncMock(return_value=True),
        "after losing the rights",
        ["tenant loses rights"],
    ),
    "dns.endpoints.most_complete": (lambda serving, _: serving, MISLED, ["scale", "scale", "scale"]),
}
"""For each safeguard: what replaces it, the violation that follows, and the events that lead to it."""


@pytest.mark.parametrize("number", seeds(HISTORIES))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_platform_history(number)


@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_property_fails_without_its_safeguard(safeguard):
    replacement, violation, script = SAFEGUARDS[safeguard]
    run_platform_history(0, script)
    with mock.patch(f"federation.{safeguard}", replacement), pytest.raises(AssertionError, match=f"WRONG.*{violation}"):
        run_platform_history(0, script)
