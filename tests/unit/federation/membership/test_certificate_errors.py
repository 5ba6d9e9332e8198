"""A probe names the certificate error of a real TLS server, and the status names the command for it."""

import datetime as dt

import pytest

from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.pki.authority import make_authority
from federation.membership.cluster_status import credential_problem, status_of
from federation.membership.health import Health, after_lockout
from federation.membership.leave import why_data_stays
from federation.membership.probe import Prober
from tests.fakes.fake_member import FakeMember
from tests.federations.certificates import server_context

YEAR = dt.timedelta(days=365)
KNOWN, OTHER = (make_authority(name, now=utc_now() - 2 * YEAR) for name in ("known", "other"))
JOIN = "federate join east --kubeconfig FILE"


def client_of(*members):
    return ApiClient(ClientConfig(servers=tuple(each.url for each in members), ca_data=KNOWN.certificate_pem))


async def probe(client):
    """Return the first miss that is more than a slow response."""
    async with Prober() as prober:
        while (miss := await prober.probe(client, lambda: None)) and " within " in miss.message:
            pass
        return miss


@pytest.mark.parametrize(
    ("authority", "certificate", "error", "command"),
    [
        (OTHER, {}, "certificate signed by unknown authority", JOIN),
        (KNOWN, {"address": "127.0.0.2"}, "certificate is not valid for the requested name", JOIN),
        (KNOWN, {"age": YEAR}, "certificate has expired", "provision certs rotate east"),
    ],
)
async def test_the_status_has_the_error_and_its_command(authority, certificate, error, command):
    async with FakeMember(tls=server_context(authority, **certificate)) as member, client_of(member) as client:
        health = after_lockout(Health(), 0, await probe(client), is_confirmed_lost=False)
        with pytest.raises(ServiceUnavailable, match=f"^GET /version was not sent: {member.url} .*{error}"):
            await client.request("GET", "/version")

    cluster = {"metadata": {"name": "east"}, "spec": {}, "status": status_of({}, health, None, "", isolated=False)}
    problem = credential_problem(cluster)
    assert (cluster["status"]["phase"], problem.reason, problem.command) == ("Suspect", "CertificateRejected", command)
    assert error in problem.message
    placement = {"spec": {"data": {"cluster": "east"}, "template": {"namespace": "shop", "name": "db"}}}
    assert "With --force" in why_data_stays(cluster, [placement], force=False)
    assert not why_data_stays(cluster, [placement], force=True), "it may have been rebuilt at the same address"


async def test_a_master_that_is_down_hides_no_error_and_the_error_ends_with_its_server():
    async with (
        FakeMember(tls=server_context(OTHER)) as first,
        FakeMember(tls=server_context(OTHER)) as second,
        client_of(first, second) as client,
    ):
        await second.crash()
        assert (await probe(client)).reason == "CertificateRejected"

        await first.crash()
        assert (await probe(client)).reason == ""
