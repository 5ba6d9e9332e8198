"""Which certificates objects request, and when they are ordered."""

import pytest

from cluster.acme.orders import (
    MAX_BACKOFF,
    MAX_ORDER_AGE,
    MAX_UNSCHEDULED,
    UNSCHEDULED_PERIOD,
    AcmeError,
    Order,
    Progress,
)
from cluster.acme.requests import requests_of
from cluster.acme.solver import UNREACHABLE_GRACE, Probe, first_obstacle
from cluster.acme.tls_secrets import Issued
from cluster.api.acme.http_challenges import HttpChallenge, challenge_data, read_challenges
from cluster.machinery.objects import Object
from tests.fakes.certificate_objects import secure_gateway, secure_ingress


def test_objects_with_one_secret_share_a_certificate_without_redundant_hosts() -> None:
    unannotated = secure_ingress("a/other", "other.test")
    del unannotated["metadata"]["annotations"]
    ingress = secure_ingress("a/web", "a.test", "www.a.test", "x.y.a.test")
    (request,) = requests_of([ingress, secure_gateway("a/web", "*.a.test"), unannotated]).values()
    assert (request.hosts, request.problem) == (("*.a.test", "a.test", "x.y.a.test"), "")


@pytest.mark.parametrize(
    ("objects", "name", "problem"),
    [
        ([secure_ingress("a/web", "a.test", tls=[])], "web.ingress", "needs a valid Secret name"),
        ([secure_ingress("a/web", tls=[{"secretName": "../x"}])], "web.ingress", "needs hosts"),
        ([secure_ingress("a/web", *(f"h{number}.test" for number in range(101)))], "web", "at most 100"),
        ([secure_gateway("a/web", "")], "web", "needs a hostname"),
        ([secure_gateway("a/web", "a.test", namespace="b")], "web.gateway", "its own namespace"),
        ([secure_gateway("a/web", "a.test"), secure_ingress("a/web", "a.test", issuer="b")], "web", "different"),
    ],
)
def test_invalid_request_is_reported_in_its_own_namespace(objects: list[Object], name: str, problem: str) -> None:
    (request,) = requests_of(objects).values()
    assert request.secret == ("a", name)
    assert problem in request.problem


def test_certificate_is_replaced_for_a_new_host_or_server_and_when_due() -> None:
    issued = Issued(("*.a.test", "b.test"), "staging", expires=100, renews=50)
    assert issued.is_current(["www.a.test"], "staging", 49)
    assert not issued.is_current(["a.test"], "staging", 49)
    assert not issued.is_current(["b.test"], "production", 49)
    assert not issued.is_current(["b.test"], "staging", 50)
    assert (issued.serves(["b.test"], 99), issued.serves(["b.test"], 100)) == (True, False)


def test_failed_orders_stay_within_five_per_hour() -> None:
    progress, times = Progress(), []
    for _ in range(2000):
        times.append(progress.retry_at)
        progress = progress.failed(AcmeError("invalid", final=True), progress.retry_at)
    assert times[5] > 3600
    assert times[-1] - times[-2] == MAX_BACKOFF


def test_temporary_error_keeps_the_order() -> None:
    order = Order("url", "key", 0)
    progress = Progress(order=order).failed(AcmeError("busy", retry_after=900), 100)
    assert (progress.order, progress.retry_at) == (order, 1000)
    assert progress.failed(AcmeError("busy"), MAX_ORDER_AGE + 1).order is None


def test_only_unscheduled_certificates_are_limited() -> None:
    renewed = replaced = Progress()
    for now in range(MAX_UNSCHEDULED + 1):
        assert replaced.next_order_at == 0
        renewed, replaced = renewed.succeeded(now + 1, now), replaced.succeeded(1e6, now).restarted("other hosts")
    assert (renewed.next_order_at, replaced.next_order_at) == (0, 1 + UNSCHEDULED_PERIOD)


def test_lost_server_is_skipped_but_an_outdated_one_is_not() -> None:
    lost = Probe("lost", responded=False)
    assert first_obstacle([Probe(), lost], 0) == "lost"
    assert first_obstacle([Probe(), lost], UNREACHABLE_GRACE) == ""
    assert first_obstacle([lost], UNREACHABLE_GRACE) == "lost"
    assert first_obstacle([Probe(), lost, Probe("outdated")], UNREACHABLE_GRACE) == "outdated"


def test_invalid_challenge_does_not_reach_haproxy() -> None:
    valid = HttpChallenge("a", "a/web", "a.test", "to-ken.thumb_print")
    assert read_challenges({"data": challenge_data([valid, valid._replace(response="a.b; %[src]")])}) == [valid]
