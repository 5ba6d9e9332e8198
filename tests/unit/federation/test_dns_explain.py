"""A DNS plan is explained per name, with the old records, the new records and the reason."""

from federation.dns.explain import explain, lines
from federation.dns.ownership import Owner
from federation.dns.plan import Desired, Observed, plan_changes
from federation.dns.recordsets import Group, RecordSet, Target


def group(*values: str, ttl: int = 5) -> Group:
    return {"A": RecordSet("n", "A", ttl, tuple(map(Target, values)))}


def test_each_step_has_an_action_and_a_reason() -> None:
    desired = {
        "changes": Desired(group("192.0.2.1", "192.0.2.2", ttl=7), "shop/web"),
        "is-new": Desired(group("192.0.2.1"), "shop/web"),
        "is-taken": Desired(group("192.0.2.1"), "shop/web"),
        "stays": Desired(group("192.0.2.1"), "shop/web"),
    }
    own = Owner("us", 1, "shop/web")
    observed = {
        "changes": Observed(group("192.0.2.2", "192.0.2.3"), own),
        "goes": Observed(group("192.0.2.1"), own),
        "is-taken": Observed(group("192.0.2.9"), None),
        "stays": Observed(group("192.0.2.1"), own),
    }
    steps = {step.name: step for step in explain(plan_changes(desired, observed, "us", synced=True), {})}
    assert {name: step.action for name, step in steps.items()} == {
        "changes": "change",
        "goes": "remove",
        "is-new": "create",
        "is-taken": "refused",
    }
    assert steps["changes"].why == "A +192.0.2.1, -192.0.2.3, TTL 5 to 7"
    assert steps["changes"].before == ("A 5 192.0.2.2", "A 5 192.0.2.3")
    assert steps["goes"].after == ()
    assert "no owner record" in steps["is-taken"].why


def test_held_deletions_are_reported() -> None:
    plan = plan_changes({}, {"n": Observed(group("192.0.2.1"), Owner("us", 1, "a/b"))}, "us", synced=False)
    [step] = explain(plan, {"n": "a/b"})
    assert (step.action, step.of) == ("held", "a/b")


def test_values_include_their_routing() -> None:
    targets = (Target("192.0.2.1", "a", 3), Target("192.0.2.2", "b", 1))
    weighted = {"A": RecordSet("n", "A", 5, targets)}
    assert lines(weighted) == ("A 5 192.0.2.1 (a) weight 3", "A 5 192.0.2.2 (b) weight 1")
