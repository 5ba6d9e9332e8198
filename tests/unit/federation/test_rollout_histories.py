"""Random histories of staged rollouts hold their properties, and each property fails without its safeguard."""

import pytest

from federation.controllers.placement import decide
from federation.controllers.placement.rollouts.held_dependencies import HeldDependencies
from federation.controllers.placement.rollouts.observation import Observer
from federation.placement.rollout import gates, starts
from tests.long_runs import LONG, long_run
from tests.unit.federation.rollout_history import MISSING, SPREAD, UNADMITTED, UNAVAILABLE, History, run_rollout_history
from tests.unit.federation.rollout_simulation import SET, Simulation, simulate


@pytest.mark.parametrize("seed", range(200) if LONG else (0, 148, 194))
def test_stages_hold_failures_do_not_spread_and_revisions_keep_what_they_need(seed: int) -> None:
    run_rollout_history(seed)


async def no_user(*_: object, **__: object) -> None:
    return None


SAFEGUARDS = {
    "approval": (gates, "_is_approved", lambda *_: True, UNADMITTED, ["good_image"]),
    "failover": (Observer, "evacuated", lambda _: {}, UNADMITTED, ["lose_canary", "good_image", "approval"]),
    "failure": (starts, "_is_same_attempt", lambda _, step: bool(step.stages), SPREAD, ["bad_image", "lose_policy"]),
    "pruning": (HeldDependencies, "user_of", no_user, MISSING, ["prune"]),
    "move": (decide, "paced", lambda _, planned, *__, **___: (planned, None), UNAVAILABLE, ["move_to_canary"]),
}


@long_run
@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_property_fails_without_its_safeguard(safeguard: str, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, name, replacement, broken, script = SAFEGUARDS[safeguard]

    async def story(world: Simulation) -> None:
        history = History(world)
        history.kind, history.replicas = SET if safeguard == "move" else "Deployment", 4
        history.calm, history.on_failure = safeguard == "move", "Rollback"
        await history.run(script)

    simulate(story)
    monkeypatch.setattr(owner, name, replacement)
    with pytest.raises(AssertionError, match=f"^{broken}"):
        simulate(story)
