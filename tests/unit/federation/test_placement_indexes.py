"""The placement controller's in-memory indexes: dependencies, capacity reservations and lost members."""

from federation.api.refs import Ref
from federation.caches.fleet import tolerated_seconds, with_kind
from federation.controllers.placement.dependencies import Dependencies
from federation.controllers.placement.reservations import SEEN_AFTER, Reservations
from federation.placement.members import Capacity, Demand, Member
from federation.placement.plans import Assignment

SHOP = Ref("", "Namespace", "", "shop")
FIRST, SECOND = Ref("", "ConfigMap", "shop", "a"), Ref("", "ConfigMap", "shop", "b")
ONE = Demand(cpu=1000)


def test_only_the_first_and_last_dependent_in_a_cluster_cause_a_change() -> None:
    dependencies = Dependencies()
    assert dependencies.put(FIRST, [SHOP], ["east"]) == [SHOP]
    assert dependencies.put(SECOND, [SHOP], ["east"]) == []
    assert dependencies.put(SECOND, [SHOP], ["east", "west"]) == [SHOP]
    assert sorted(dependencies.clusters(SHOP)) == ["east", "west"]
    assert dependencies.put(FIRST, [SHOP], []) == []
    assert list(dependencies.dependents(SHOP)) == [SECOND]
    assert dependencies.put(SECOND, [], ["east"]) == [SHOP]
    assert list(dependencies.clusters(SHOP)) == []
    assert dependencies.needed_by(SECOND) == frozenset()


def free_replicas(reservations: Reservations, now: float = 0.0) -> int | None:
    [member] = reservations.less([Member("east", capacity=Capacity(cpu=10_000))], now)
    return member.capacity.free_replicas(ONE)


def test_reservation_lasts_until_the_member_runs_the_replicas_and_can_report_them() -> None:
    reservations, web = Reservations(), Ref("apps", "Deployment", "shop", "web")
    reservations.reserve(web, [], [Assignment("east", 4)], ONE)
    reservations.reserve(web, [], [Assignment("east", 4)], ONE)  # the write failed, so it is planned again
    assert free_replicas(reservations) == 6
    reservations.reserve(web, [Assignment("east", 4)], [Assignment("east", 6)], ONE)
    assert free_replicas(reservations) == 4
    reservations.kept(web, "east", 100.0)
    assert free_replicas(reservations, 100.0 + SEEN_AFTER - 1) == 4
    assert free_replicas(reservations, 100.0 + SEEN_AFTER + 1) == 10
    assert not reservations.has_reservation(web)


def test_only_added_replicas_are_reserved_and_deletion_releases_them() -> None:
    reservations, web = Reservations(), Ref("apps", "Deployment", "shop", "web")
    reservations.reserve(web, [Assignment("east", 4)], [Assignment("east", 5)], ONE)
    assert free_replicas(reservations) == 9
    reservations.reserve(web, [Assignment("east", 5)], [Assignment("east", 3)], ONE)
    assert free_replicas(reservations) == 10
    reservations.reserve(web, [], [Assignment("east", 2)], ONE)
    reservations.forget(web)
    assert free_replicas(reservations) == 10


def test_the_shortest_toleration_of_a_taint_counts() -> None:
    taint = {"key": "maintenance", "effect": "NoExecute"}
    tolerations = [
        {"key": "maintenance", "operator": "Exists", "tolerationSeconds": 30},
        {"operator": "Exists", "tolerationSeconds": 10},
        {"key": "other", "operator": "Exists", "tolerationSeconds": 1},
    ]
    assert tolerated_seconds(tolerations, taint) == 10
    assert tolerated_seconds([{"operator": "Exists"}], taint) is None
    assert tolerated_seconds([], taint) is None


def test_kind_counts_as_served_where_its_definition_is_propagated() -> None:
    widget = Ref("example.com", "Widget", "shop", "one")
    members = {
        "east": Member("east", kinds={"v1": frozenset({"ConfigMap"})}),
        "west": Member("west", kinds={}),
        "new": Member("new"),
    }
    found = {
        one.name: one.serves("example.com/v1", "Widget")
        for one in with_kind(members, widget, "example.com/v1", {"east"})
    }
    assert found == {"east": True, "west": False, "new": True}
