"""
One namespace asks for ten times each limit. The leader keeps its Lease, and another tenant's work continues.

tests/integration/acme/test_http_challenges.py does the same for certificates.
"""

import asyncio
import contextlib
import json
from collections import Counter
from types import SimpleNamespace
from unittest import mock

import pytest

from cluster.api import resources
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.pod_exec import STDERR
from cluster.data.backups.schedules import backups_over_limits, failure_of
from cluster.data.copies.restic import process as restic
from cluster.data.kinds import RESTORES, SCHEDULES, SESSION
from cluster.machinery.objects import Key, key_of
from cluster.machinery.status_errors import TooManyRequests
from cluster.shares import limits, parsing
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, DNS_RECORD_SETS, OVERRIDE_POLICIES, PLACEMENTS
from federation.apiserver.views.streams import TunnelShares
from federation.controllers.dns.hostnames import Hostnames
from federation.controllers.dns.probe_results import ProbeResults
from federation.controllers.dns.prober import Prober
from federation.dns.probes.reports import MAX_FAILURES, failures_in, lease_of, probes_over_limits
from federation.dns.probes.targets import Probe, probes_of
from federation.host.lifecycle.guard_checks import guard_warnings
from federation.membership.fleet import Fleet
from federation.multicluster.gateway.settings import KEY, Peer, peers_of
from federation.multicluster.gateway.topology import links_to
from federation.multicluster.kinds import EXPORTS
from federation.multicluster.merge import MAX_EXPORTED_PORTS, Export
from federation.multicluster.port_limits import MAX_PORTS, exports_over_limits
from federation.multicluster.proxy.routes import inbound_routes
from tests.fakes.leadership import leading
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.backup_sites import DECLARED, KEYS, backup_sites
from tests.federations.simulated.exports import with_namespace
from tests.federations.simulated.stack import background, running_federation
from tests.long_runs import LONG, long_run
from tests.waiting import until, until_equal

GREEDY = "greedy"


def beyond(limit):
    return limit.amount * 10 if LONG else limit.amount + 1


def named(kind, name, **fields):
    metadata = {"namespace": GREEDY, "name": name, **fields.pop("metadata", {})}
    return {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **fields}


async def add_greedy_tenant(site):
    await site.create(resources.NAMESPACES, GREEDY)
    await site.client.create(resources.SECRETS, named(resources.SECRETS, "repository", data=KEYS))


@long_run
async def test_backups(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, site), leading(site.client):
        await add_greedy_tenant(site)
        for number in range(beyond(limits.BACKUP_SCHEDULES)):
            name, spec = f"n{number:04}", {"repository": DECLARED}
            await site.client.create(SCHEDULES, named(SCHEDULES, name, spec={**spec, "schedule": "@every 1s"}))
            await site.client.create(RESTORES, named(RESTORES, name, spec=spec))
            await site.client.create(
                resources.LEASES, named(resources.LEASES, name, metadata={"labels": {SESSION: name}})
            )
        await site.start_database()
        assert (await site.schedule())["lastBackup"]["claims"]
        assert (await site.restore(dryRun=True))["phase"] == "Completed"

        schedules, restores = (site.member.objects(kind, GREEDY) for kind in (SCHEDULES, RESTORES))
        refused = [failure_of(obj) for obj in schedules] + [obj["status"].get("message", "") for obj in restores]
        assert Counter(text.partition("would have ")[2] for text in refused if "limit" in text) == {
            "101 BackupSchedules that are not suspended; the limit is 100": 900,
            "101 incomplete VolumeRestores; the limit is 100": 900,
        }
        assert len(backups_over_limits(schedules, restores)) == 1800

        await site.client.delete(RESTORES, "n0000", namespace=GREEDY)
        await site.until(lambda: site.member.get(RESTORES, "n0100", GREEDY)["status"].get("reason") == "NoBackup")


def _catalog():
    tags = ["record", "name=a", "time=2026-01-01T00:00:00Z", "consistency=Live", "origin=a", f"claim=a:{1:064x}"]
    return json.dumps([{"id": f"{1:064x}", "tags": tags}]).encode()


@pytest.mark.parametrize(
    ("chunks", "refusal"),
    [
        ({"snapshots": lambda: [b"a\n" * 2**19] * 1280}, "restic printed more than 128 MiB"),
        pytest.param({"snapshots": lambda: [b"\0", *[b" " * 2**20] * 1280]}, "more than 128 MiB", marks=long_run),
        pytest.param(
            {"snapshots": lambda: [b"\0", _catalog()], "dump": lambda: [b'\0{"a":[', *[b"{}," * 2**18] * 160, b"1]}"]},
            "exceeds the limit of 1024 MiB of memory",
            marks=long_run,
        ),
    ],
    ids=["messages", "output", "record"],
)
async def test_image_that_prints_too_much(tmp_path, monkeypatch, chunks, refusal):
    """The child process runs in real time."""
    loop, parsed = asyncio.get_running_loop(), parsing.parsed
    monkeypatch.setattr(restic, "parsed", lambda *given: loop.stop_clock_until(loop.create_task(parsed(*given))))
    async with backup_sites(tmp_path, "east") as (_, site), leading(site.client):
        simulated = restic.pod_command

        def pod_command(client, pod, container, argv, **options):
            verb = next((verb for verb in chunks if verb in argv and pod.namespace == GREEDY), None)
            if verb is None:
                return simulated(client, pod, container, argv, **options)
            command = mock.AsyncMock(status=b'{"status": "Success"}')
            command.read.side_effect = [*((STDERR, chunk) for chunk in chunks[verb]()), None]
            return mock.AsyncMock(**{"__aenter__.return_value": command, "__aexit__.return_value": False})

        with mock.patch.object(restic, "pod_command", pod_command):
            await add_greedy_tenant(site)
            await site.client.create(RESTORES, named(RESTORES, "a", spec={"repository": DECLARED, "backup": "a"}))
            await site.until(lambda: (site.member.get(RESTORES, "a", GREEDY).get("status") or {}).get("reason"))
            status = site.member.get(RESTORES, "a", GREEDY)["status"]
            assert (status["reason"], refusal in status["message"]) == (limits.REASON, True), status
            await site.client.delete(RESTORES, "a", namespace=GREEDY)
            await site.start_database()
            assert (await site.schedule())["lastBackup"]


def ports(count):
    return [{"name": f"p{port}", "port": port, "protocol": "TCP"} for port in range(1, count + 1)]


@long_run
async def test_exports(stack):
    clients = await stack.add_real_members("a", "b", controllers="namespace", scheduler=False)
    for name, client in clients.items():
        status = {"addresses": [{"type": "InternalIP", "address": f"192.0.2.{ord(name)}"}]}
        status["conditions"] = [{"type": "Ready", "status": "True"}]
        await client.create(
            resources.NODES, {"metadata": {"name": "n"}, "spec": {"podCIDR": "10.244.0.0/24"}, "status": status}
        )
        await stack.api.patch(CLUSTERS, name, {"spec": {"serviceGateway": {}}})
    greedy, _, shop, importer = [
        await with_namespace(client, name, namespace)
        for namespace in (GREEDY, "shop")
        for name, client in clients.items()
    ]
    async with leading(clients["a"]):
        await greedy.serve("wide", "10.244.0.5", ports=ports(5 * MAX_EXPORTED_PORTS))  # about the most that fit
        for number in range(beyond(limits.GATEWAY_EXPORTS) // MAX_PORTS):
            await greedy.serve(f"n{number:02}", "10.244.0.5", ports=ports(MAX_PORTS))
        await until_equal(lambda: greedy.condition("wide", "Valid"), ("False", "TooManyPorts"))
        await until_equal(lambda: greedy.condition("n49", "GatewayReady"), ("False", limits.REASON))
        assert "Service gateway exports; the limit is 500" in str(
            await greedy.client.get(EXPORTS, "n49", namespace=GREEDY)
        )
        await shop.serve("web", "10.244.0.6")
        await until_equal(lambda: shop.condition("web", "GatewayReady"), ("False", "NotConnected"))

        async def links():
            [peer] = peers_of(await importer.client.get(resources.SECRETS, KEY.name, namespace=KEY.namespace)).values()
            return Counter(link.namespace for link in peer.links)

        await until_equal(links, {GREEDY: 500, "shop": 1})


def test_gateways_serve_and_import_only_the_share_of_a_namespace():
    def service(namespace, name, count):
        return {
            "metadata": {"namespace": namespace, "name": name},
            "spec": {"clusterIP": "10.0.0.1", "ports": ports(count)},
        }

    services = [service(GREEDY, f"n{number:02}", MAX_PORTS) for number in range(50)]
    services += [service(GREEDY, "a", 10 * MAX_EXPORTED_PORTS), service("shop", "web", 1)]
    routes = inbound_routes([Peer("peer", namespaces=(GREEDY, "shop"))], services)
    assert Counter(target.service.namespace for target in routes.values()) == {GREEDY: 500, "shop": 1}
    links = links_to([Export("a", "", each, each) for each in services], (), {})
    assert Counter(link.namespace for link in links) == {GREEDY: 500, "shop": 1}
    assert len(exports_over_limits("a", services, services, has_gateway=True)) == 46
    assert exports_over_limits("a", services, services, has_gateway=False) == [
        "Service greedy/a of cluster a will not be exported: the Service has 10000 ports; the limit is 1000"
    ]


async def test_probes(stack):
    attempts, changed = Counter(), set()

    async def attempt(probe):
        attempts[probe.cluster] += 1
        return "refused"

    async def add(namespace, name, count):
        probes = [
            Probe(port=port + 1, address="127.0.1.1", cluster=namespace, failures=1)._asdict() for port in range(count)
        ]
        spec = {"records": [], "probes": [{key: value for key, value in probe.items() if value} for probe in probes]}
        return await stack.api.create(
            DNS_RECORD_SETS, named(DNS_RECORD_SETS, name, metadata={"namespace": namespace}, spec=spec)
        )

    for namespace in (GREEDY, "shop"):
        await stack.api.create(resources.NAMESPACES, {"metadata": {"name": namespace}})
    record_sets = Informer(stack.api, DNS_RECORD_SETS)
    results = ProbeResults(stack.api, record_sets, lambda obj: changed.add(key_of(obj)))
    async with (
        background(record_sets.run()),
        background(results.run()),
        background(Prober(stack.api, "host", attempt).run()),
        leading(stack.api, SYSTEM_NAMESPACE),
    ):
        greedy = [await add(GREEDY, f"n{number:02}", 1000) for number in range(-(-beyond(limits.DNS_PROBES) // 1000))]
        await asyncio.sleep(2)
        [probe] = probes_of(await add("shop", "web", 1))
        await until(lambda: results.error(Key("shop", "web"), probe))
        before = attempts[GREEDY]
        await asyncio.sleep(2)
        assert 0 < attempts[GREEDY] - before <= 3 * limits.DNS_PROBES_PER_SECOND.amount
        assert results.refusal(key_of(greedy[-1])) == "the namespace would have 3000 DNS probes; the limit is 2000"
        assert key_of(greedy[-1]) in changed
        assert len(probes_over_limits(greedy)) == len(greedy) - 2


def test_a_full_report_has_the_failure_of_a_small_namespace():
    namespaces = {str(number): f"large-{number % 3}" for number in range(6000)} | {"last": "shop"}
    failures = failures_in(lease_of("host", dict.fromkeys(namespaces, "refused"), namespaces, ""))
    assert (len(failures), "last" in failures) == (MAX_FAILURES, True)


async def test_slow_hostnames_delay_no_other_namespace():
    async def resolve(name, rtype, lifetime):
        if name != "shop.test":
            await asyncio.Event().wait()
        return mock.MagicMock(rrset=None, __iter__=lambda _: iter([mock.Mock(to_text=lambda: rtype)]))

    hostnames = Hostnames(resolver=mock.Mock(resolve=resolve))
    async with background(hostnames.run()):
        for number in range(10 * limits.HOSTNAME_LOOKUPS.amount):
            hostnames.addresses(f"{number}.test", GREEDY)
        await until(lambda: hostnames.addresses("shop.test", "shop"))


@pytest.mark.parametrize(
    "overriders",
    [
        {"field": [{"path": "/data/a", "yaml": [{"op": "add", "path": "/0", "value": 1}]}] * 16},
        {"plaintext": [{"op": "add", "path": "/data/b", "value": "1"}] * 256},
    ],
    ids=["embedded", "plaintext"],
)
async def test_overrides_that_would_block_the_loop(tmp_path, overriders):
    template = named(resources.CONFIG_MAPS, "a", data={"a": json.dumps([0] * 10_000)})
    spec = {
        "resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap"}],
        "overrideRules": [{"overriders": overriders}],
    }
    async with running_federation(tmp_path, {"east": Peculiarities()}) as stack, leading(stack.api, SYSTEM_NAMESPACE):
        await stack.api.create(resources.NAMESPACES, {"metadata": {"name": GREEDY}})
        await stack.api.create(OVERRIDE_POLICIES, named(OVERRIDE_POLICIES, "a", spec=spec))
        await stack.api.create(resources.CONFIG_MAPS, template)

        async def is_refused():
            return "500000 values, which is the limit" in str(await stack.api.list(PLACEMENTS, namespace=GREEDY))

        await until(is_refused)
        [warning] = await guard_warnings(Fleet(stack.api, {"east": await stack.api.get(CLUSTERS, "east")}, {}), "")
        assert warning.startswith("ConfigMap greedy/a will not be updated in cluster east")


async def test_a_tunnel_has_room_for_other_namespaces_and_for_the_controllers():
    shares, members = TunnelShares(), [SimpleNamespace(name="edge", dial=object())]
    async with contextlib.AsyncExitStack() as held:
        for namespace, refusal in ((GREEDY, "one member; the limit is 64"), ("shop", "together have 128")):
            with pytest.raises(TooManyRequests, match=refusal):  # noqa: PT012
                for _ in range(10 * limits.TUNNEL_STREAMS.amount):
                    await held.enter_async_context(shares.used(namespace, members))
    assert not shares._slots


async def test_events_of_a_small_namespace_are_sent_first():
    client = mock.AsyncMock()
    recorder = EventRecorder(client, "test")
    for number, namespace in enumerate([*[GREEDY] * beyond(limits.QUEUED_EVENTS), "shop"]):
        recorder.record({"metadata": {"namespace": namespace, "name": str(number)}}, "Normal", "Test", "")
    async with background(recorder.run()):
        await asyncio.sleep(1)
    sent = [call.args[1]["metadata"]["namespace"] for call in client.create.call_args_list]
    assert (sent.index("shop"), len(sent)) == (1, limits.QUEUED_EVENTS.amount + 1)
