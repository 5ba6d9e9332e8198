"""The options of `federate init` reach the services of a federation on the local host."""

import json
import ssl

import aiohttp
import pytest
from click.testing import CliRunner

from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags import options
from federation.apiserver.__main__ import federation_flags
from federation.apiserver.profile import profile
from federation.cli import federate
from federation.dns_server import __main__ as dns_server
from federation.host.home import FederationConfig, Home
from federation.host.services import APISERVER, DNS_SERVICE, prepare
from tests.federations.simulated.stack import background
from tests.ports import free_ports
from tests.waiting import until

DNS_METRICS = (
    "notifies_total",
    "rate_limited_total",
    "refused_signatures_total",
    "responses_total",
    "secondaries_behind",
    "transfers_total",
)


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    return Home("prod")


def service_flags(home, **settings):
    config = FederationConfig("prod", "fed.example.com", data_dir=str(home.path / "data"), **settings)
    home.write(config)
    return {service.name: list(service.argv[4:]) for service in prepare(home, home.require())}


@pytest.mark.parametrize(("timeout", "seconds"), [("", None), ("1m30s", 90)])
def test_api_server_gets_the_member_response_timeout(home, timeout, seconds):
    flags = service_flags(home, member_response_timeout=timeout)[APISERVER]
    assert options.parse(flags, profile_flags=federation_flags()).profile_flags["member_response_timeout"] == seconds


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--member-response-timeout=30"], "'30' is not a valid timeout"),
        (["--member-response-timeout=0s"], "'0s' is not a valid timeout"),
        (["--member-response-timeout=30s", "--nodes=1"], "--member-response-timeout cannot be combined with host"),
        (["--dns-metrics-port=9153", "--nodes=1"], "--dns-metrics-port cannot be combined with host"),
    ],
)
def test_unusable_option_is_rejected(home, flags, message):
    result = CliRunner().invoke(federate, ["init", "prod", "--dns-zone=fed.example.com", *flags])
    assert (result.exit_code, home.read()) == (2, None)
    assert message in result.output


async def test_dns_server_serves_its_metrics_to_authorized_users(home):
    api_port, dns_port, metrics_port = free_ports(3)
    flags = service_flags(home, secure_port=api_port, dns_port=dns_port, dns_metrics_port=metrics_port)
    token = json.loads(home.kubeconfig.read_text())["users"][0]["user"]["token"]
    context = ssl.create_default_context(cafile=home.path / "pki" / "ca.crt")
    server = Apiserver(options.parse(flags[APISERVER], profile_flags=federation_flags()), profile("prod", None))

    async def scrape(bearer):
        url, headers = f"https://127.0.0.1:{metrics_port}/metrics", {"Authorization": f"Bearer {bearer}"}
        async with aiohttp.ClientSession() as session, session.get(url, headers=headers, ssl=context) as response:
            return response.status, await response.text()

    async with server.run(), background(dns_server.run(dns_server.parse_flags(flags[DNS_SERVICE]))):
        status, text = await until(lambda: scrape(token), "the metrics port", ignore=(aiohttp.ClientConnectorError,))
        assert status == 200
        assert [name for name in DNS_METRICS if f"# TYPE federation_dns_{name} " not in text] == []
        assert (await scrape("wrong"))[0] in (401, 403)
