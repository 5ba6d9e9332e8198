"""An application is Protected only if the federation, the bucket and its names would outlast its site."""

import datetime as dt

import pytest

from cluster.api.ingress_classes import IS_DEFAULT
from cluster.api.resources import NODES, SERVICES, named
from cluster.clock import utc_now
from cluster.problems import exit_code
from federation.api.resources import PROTECTED_APPLICATIONS
from federation.applications.members import addresses
from federation.errors import WrongInputError
from federation.host.acknowledge import acknowledge
from tests.federations.simulated.data_applications import ingress, stateful_set
from tests.federations.simulated.data_network import ZONE
from tests.federations.simulated.data_protection import change_spec
from tests.federations.simulated.data_routes import INGRESSES
from tests.federations.simulated.data_scenarios import observed_problems, protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE

EAST, BESIDE_EAST, WEST, ELSEWHERE = "192.0.2.2", "10.1.0.9", "198.51.100.2", "203.0.113.2"
INGRESS_CLASSES = named("ingressclasses.networking.k8s.io")
APPLICATION = (stateful_set(NAME), *ingress({"/": NAME}))


async def give_addresses(app):
    for name, own in (("east", (EAST, "10.1.0.2")), ("west", (WEST, "10.2.0.2"))):
        status = {"addresses": [{"type": "InternalIP", "address": address} for address in own]}
        await app.history.commands.members[name].patch(NODES, f"{name}-1", {"status": status}, subresource="status")


async def restart(app, *flags):
    await app.history.stack.stop_manager()
    await app.history.stack.start_manager("--multicluster-services=false", f"--dns-zone={ZONE}", *flags)


async def needs_attention(app):
    """Return the kinds of the problems that are notified, and that make `federate status --check` exit with 5."""
    problems = [each for each in await observed_problems(app.api) if exit_code([each.severity]) == 5]
    return {each.reason for each in problems} - {"ObjectiveMissed"}


async def condition(app):
    [found] = (await app.api.get(PROTECTED_APPLICATIONS, NAMESPACE, namespace=NAMESPACE))["status"]["conditions"]
    return found["status"], found["reason"]


@protected_scenario(*APPLICATION)
async def test_a_federation_in_the_site_protects_nothing_and_holds_no_failover(app, before):
    await give_addresses(app)
    await restart(app, f"--host=a={EAST}", f"--host=b=https://{BESIDE_EAST}:2379", f"--host=c={ELSEWHERE}")
    hold = await app.held_by("FederationInSite")
    assert "whose network has its hosts a, b" in hold["message"]
    await acknowledge(app.api, ["federation-near.east"], None)
    await app.protected()

    await restart(app, f"--host=a={EAST}", f"--host=b={WEST}")
    hold = await app.held_by("FederationInSite")
    assert ("which has its hosts a," in hold["message"], hold["command"]) == (True, "")
    await app.until(lambda status: [hold["reason"] for hold in status["holds"]] == ["FederationInSite"])
    assert await condition(app) == ("False", "FederationInSite")
    assert await needs_attention(app) == {"FailoverWouldFail"}

    await app.east.change(power=False)
    await app.runs_in(app.west, before)


@protected_scenario(*APPLICATION)
async def test_a_bucket_that_the_site_serves_protects_nothing(app, first):
    await give_addresses(app)
    service = {"metadata": {"name": "s3"}, "spec": {"ports": [{"port": 9000}], "externalIPs": ["192.0.2.80"]}}
    await app.history.commands.members["east"].create(SERVICES, service, namespace="default")
    for address, is_certain in ((EAST, True), ("192.0.2.80", True), (BESIDE_EAST, False)):
        await change_spec(app.history, bucket={"url": f"s3:http://{address}:9000/backups/{NAMESPACE}"})
        await app.until(lambda now, at=address: any(f"bucket at {at} " in each["message"] for each in now["holds"]))
        assert (not (await app.held_by("BucketInSite"))["command"]) == is_certain


@protected_scenario(*APPLICATION)
async def test_a_local_federation_and_a_foreign_host_need_attention_until_they_are_acknowledged(app, first):
    assert await needs_attention(app) == set()
    await restart(app, "--on-operator-machine=true")
    rules = [{**APPLICATION[-1][1]["spec"]["rules"][0], "host": host} for host in (f"shop.{ZONE}", "shop.example.test")]
    await app.api.patch(INGRESSES, "shop", {"spec": {"rules": rules}}, namespace=NAMESPACE)
    assert "shop.example.test of Ingress shop" in (await app.held_by("HostNotPublished"))["message"]
    await app.protected()
    assert await needs_attention(app) == {"HostNotPublished", "OneFederationHost"}

    with pytest.raises(WrongInputError) as raised:
        await acknowledge(app.api, ["host.other.test"], None)
    assert "acknowledged: host.shop.example.test, local-federation, noreceiver-" in raised.value.why
    await acknowledge(app.api, ["host.shop.example.test", "local-federation"], utc_now().date())
    assert await needs_attention(app) == set()
    await acknowledge(app.api, ["local-federation"], utc_now().date() - dt.timedelta(days=1))
    await app.held_by("OneFederationHost")
    assert await needs_attention(app) == {"OneFederationHost"}

    with pytest.MonkeyPatch.context() as patching:
        patching.setattr(addresses, "_is_own_address", EAST.__eq__)
        await give_addresses(app)
        assert "it runs on one of its machines" in (await app.held_by("FederationInSite"))["message"]
        await app.history.stack.stop_manager()


@protected_scenario(*APPLICATION)
async def test_a_standby_without_an_ingress_controller_protects_nothing(app, first):
    members = app.history.commands.members
    default = {"metadata": {"name": "own", "annotations": {IS_DEFAULT: "true"}}, "spec": {"controller": "a.test/own"}}
    await members["east"].create(INGRESS_CLASSES, default)
    await app.api.patch(INGRESSES, "shop", {"metadata": {"labels": {"edited": "yes"}}}, namespace=NAMESPACE)
    assert "west has no IngressClass, so nothing would serve" in (await app.held_by("StandbyRefuses"))["message"]

    await members["west"].create(INGRESS_CLASSES, {**default, "metadata": {"name": "own"}})
    await app.until(lambda now: any("no default IngressClass" in hold["message"] for hold in now["holds"]))
    await members["west"].patch(INGRESS_CLASSES, "own", {"metadata": default["metadata"]})
    await app.protected()
