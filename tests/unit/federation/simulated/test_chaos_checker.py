"""The chaos tests can be repeated, and their invariant checker detects violations."""

from pathlib import Path

from cluster.api.resources import CONFIG_MAPS, NAMESPACES
from federation.placement.rendering.render import MANAGED
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.chaos.invariants import InvariantChecker
from tests.federations.chaos.schedule import MEMBERS, NAMESPACE, TAKEN_IN, schedule
from tests.federations.chaos.user import template
from tests.federations.simulated.stack import running_federation


def test_seed_determines_the_schedule() -> None:
    assert schedule(3, 7) == schedule(3, 7)
    assert schedule(3, 7) != schedule(3, 8)


async def test_checker_detects_lost_leftover_and_modified_objects(tmp_path: Path) -> None:
    async with running_federation(tmp_path, {name: Peculiarities() for name in MEMBERS}) as federation:
        await federation.stop_manager()
        checker = InvariantChecker(federation)
        checker.settle()
        await federation.api.create(
            NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
        )
        assert await checker.violations() == []
        await federation.api.create(CONFIG_MAPS, template("c0", 1, 0, ""))
        await federation.api.create(CONFIG_MAPS, template("c1", 1, 0, ""))
        copy = template("c1", 2, 0, "")
        federation.members["m0"].put(CONFIG_MAPS, copy)
        stray = template("c2", 1, 0, "")
        stray["metadata"]["labels"][MANAGED] = "true"
        federation.members["m1"].put(CONFIG_MAPS, stray)
        changed = checker.foreign[TAKEN_IN, "configmaps", "theirs"]
        federation.members[TAKEN_IN].put(CONFIG_MAPS, {**changed, "data": {"value": "ours"}})
        violations = "\n".join(await checker.violations())
        assert "lost: ConfigMap c0 is not in m2" in violations
        assert "stale: ConfigMap c1 has 2 in m0 and 1 at the federation" in violations
        assert "resurrected: ConfigMap c1 in m0 is of template None" in violations
        assert "resurrected: ConfigMap c2 is in m1, and has no template" in violations
        assert f"touched: configmaps/theirs in {TAKEN_IN} is an unmanaged object" in violations
