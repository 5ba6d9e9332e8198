"""The federation's zone is added to a member's DNS configuration once and never overwrites other settings."""

import contextlib
import json
from dataclasses import replace

import pytest

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient
from cluster.dns.federations import read_config_map
from cluster.machinery.status_errors import NotFound
from federation.membership.corefile import (
    MemberDnsError,
    MemberDnsSettings,
    imports_servers,
    with_block,
    with_server,
    without_block,
)
from federation.membership.member_dns import advice, configure, unconfigure, with_keys
from tests.fakes.fake_member import FakeMember

NAMES = MemberDnsSettings("prod", "fed.example.com", (("192.0.2.1", 53), ("192.0.2.2", 10053)))
COREFILE = """.:53 {
    errors
    kubernetes cluster.local in-addr.arpa ip6.arpa {
       pods insecure
    }
    forward . /etc/resolv.conf
    cache 30
}
"""


def test_kube_dns_keys_get_the_federation_and_keep_existing_entries() -> None:
    before = {"federations": "test=t.example.com", "stubDomains": '{"corp.example": ["192.0.2.9"]}'}
    data = with_keys(before, NAMES, None)
    read = read_config_map(data)
    assert read.federations == {"test": "t.example.com", "prod": "fed.example.com"}
    assert read.stub_domains["fed.example.com"] == [("192.0.2.1", 53), ("192.0.2.2", 10053)]
    assert set(read.stub_domains) == {"corp.example", "fed.example.com"}
    assert with_keys(data, NAMES, "fed.example.com") == data
    moved = with_keys(data, MemberDnsSettings("prod", "new.example.com", ()), "fed.example.com")
    assert read_config_map(moved).federations["prod"] == "new.example.com"
    assert json.loads(moved["stubDomains"]) == {"corp.example": ["192.0.2.9"]}


def test_conflicting_configuration_for_the_zone_is_an_error() -> None:
    for data, why in (
        ({"federations": "prod=other.example.com"}, "other.example.com"),
        ({"stubDomains": '{"fed.example.com": ["192.0.2.77"]}'}, "other servers"),
        ({"stubDomains": "{"}, "cannot parse"),
    ):
        with pytest.raises(MemberDnsError, match=why):
            with_keys(data, NAMES, None)
    for line in ("fed.example.com:53 {", "dns://fed.example.com {", "a.example, FED.example.com. {"):
        with pytest.raises(MemberDnsError, match="already"):
            with_block(f"{COREFILE}{line}\n    forward . 192.0.2.7\n}}\n", NAMES)
    with pytest.raises(MemberDnsError, match="IPv4"):
        MemberDnsSettings("prod", "fed.example.com", (("2001:db8::1", 53),))


def test_corefile_gets_one_block_and_is_restored_when_it_is_removed() -> None:
    once = with_block(COREFILE, NAMES)
    assert once.startswith(COREFILE)
    assert "forward . 192.0.2.1 192.0.2.2:10053" in once
    assert with_block(once, NAMES) == once
    other = with_block(once, MemberDnsSettings("test", "t.example.com", (("192.0.2.3", 53),)))
    assert without_block(without_block(other, "prod"), "test") == COREFILE
    assert without_block("# federation prod: begin\n", "prod") == "# federation prod: begin\n"


def test_manual_instructions_show_what_to_add() -> None:
    text = "\n".join(advice(NAMES))
    assert "--configure-dns" in text
    assert "prod=fed.example.com" in text
    assert "forward . 192.0.2.1 192.0.2.2:10053" in text


IMPORTS = f"{COREFILE}import /etc/coredns/custom/*.server\n"


def test_only_a_server_block_import_can_hold_the_block() -> None:
    assert imports_servers(IMPORTS)
    assert imports_servers("import custom/*.server\n.:53 {\n}")
    assert not imports_servers(COREFILE)
    assert not imports_servers(".:53 {\n    import custom/*.override\n}\n")


def test_zone_never_gets_two_blocks() -> None:
    configured = with_server({"log.override": "log"}, IMPORTS, NAMES)
    assert set(configured) == {"log.override", "federation-prod.server"}
    assert with_server(configured, IMPORTS, NAMES) == configured
    for data, corefile in (
        ({"x.server": "fed.example.com:53 {\n}"}, IMPORTS),
        ({}, f"fed.example.com {{\n}}\n{IMPORTS}"),
    ):
        with pytest.raises(MemberDnsError, match="already"):
            with_server(data, corefile, NAMES)


async def test_provider_managed_corefile_is_left_alone() -> None:
    """AKS and k3s manage the Corefile this way. An earlier join may have modified it."""
    async with FakeMember() as member, ApiClient(member.config) as client:

        async def put(name: str, data: dict[str, str], **metadata: object) -> None:
            with contextlib.suppress(NotFound):
                await client.delete(CONFIG_MAPS, name, namespace="kube-system")
            about = {"name": name, "namespace": "kube-system", **metadata}
            await client.create(CONFIG_MAPS, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": about, "data": data})

        async def data(name: str) -> dict[str, str]:
            found = await client.get(CONFIG_MAPS, name, namespace="kube-system")
            return dict(found.get("data") or {})

        labels = {"addonmanager.kubernetes.io/mode": "Reconcile"}
        await put("coredns", {"Corefile": with_block(IMPORTS, NAMES)}, labels=labels)
        for _ in range(2):
            assert await configure(client, NAMES) == "kube-system/coredns-custom"
        assert await data("coredns") == {"Corefile": IMPORTS}
        assert "forward . 192.0.2.1" in (await data("coredns-custom"))["federation-prod.server"]
        await configure(client, MemberDnsSettings("test", "t.example.com", (("192.0.2.3", 53),)))
        await unconfigure(client, "prod")
        assert set(await data("coredns-custom")) == {"federation-test.server"}

        await put("coredns", {"Corefile": COREFILE}, labels=labels)
        with pytest.raises(MemberDnsError, match=r"reverts changes\. Set 192\.0\.2\.1"):
            await configure(client, NAMES)
        assert await data("coredns") == {"Corefile": COREFILE}


def test_instructions_never_point_to_a_loopback_dns_server() -> None:
    reported = "\n".join(advice(replace(NAMES, servers=(("127.0.0.1", 10053),))))
    assert "10053" not in reported
    assert "--dns-server" in reported
