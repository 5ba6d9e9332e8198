"""The TTL of DNS challenges in external zones, and when they are ready for validation."""

import re
from types import SimpleNamespace

import pytest

from cluster.acme.orders import Challenge
from cluster.acme.tls_secrets import time_text
from cluster.clock import unix_time
from federation.controllers.certificates import dns_solver
from federation.controllers.dns.controller import DnsOptions
from federation.dns.providers.choose import ProviderOptions
from tests.docs.guides import ROOT

CHALLENGE = Challenge("shop.example.com", "value")


def solver_for(provider, client=None, *, record_set=None, cluster_policies=()):
    options = DnsOptions("fed", "example.com", ProviderOptions(provider))
    solver = dns_solver.DnsSolver(client, SimpleNamespace(follow=id), options, "uid", ())
    solver.record_sets = SimpleNamespace(get=lambda _: record_set, list=list)
    solver.policies = (None, SimpleNamespace(list=lambda: cluster_policies))
    return solver


@pytest.mark.parametrize(
    ("provider", "policy", "ttl"),
    [("embedded", 600, 5), ("rfc2136", 600, 60), ("webhook", 5, 60), ("webhook", 600, 600)],
)
async def test_challenge_has_a_ttl_that_providers_accept(provider, policy, ttl):
    created = []

    async def create(_, obj):
        created.append(obj)

    policies = [{"metadata": {"name": "all"}, "spec": {"ttl": policy}}]
    await solver_for(provider, SimpleNamespace(create=create), cluster_policies=policies).publish([(None, CHALLENGE)])
    assert [record["ttl"] for obj in created for record in obj["spec"]["records"]] == [ttl]


@pytest.mark.parametrize(("published_for", "waits"), [(None, True), (5, True), (70, False)])
async def test_wait_for_anycast_servers_begins_at_the_publication(monkeypatch, published_for, waits):
    async def no_servers(*_):
        return []

    monkeypatch.setattr(dns_solver, "zone_servers", no_servers)
    since = time_text(unix_time() - (published_for or 0))
    conditions = [{"type": "Published", "status": "True", "lastTransitionTime": since}] if published_for else []
    solver = solver_for("hetzner", record_set={"status": {"conditions": conditions}})
    assert bool(await solver.waiting_for(None, {"spec": {}}, [CHALLENGE], age=300)) == waits


def test_manual_has_no_contact_that_lets_encrypt_rejects():
    assert not re.search(r"email: \S+@example\.", (ROOT / "docs/applications/https.md").read_text())
