"""Member clients are built from Secrets and cached until those change. References to local files are rejected."""

import base64
import json
from unittest import mock

import pytest

from cluster.machinery.objects import Object
from federation.membership.member_clients import MemberClients, MemberError, member_config

PLUGIN = {"apiVersion": "client.authentication.k8s.io/v1beta1", "command": "touch", "args": ["/run"]}
ADDRESS = {"clientCIDR": "0.0.0.0/0", "serverAddress": "192.0.2.1:6443"}


def cluster(**spec: object) -> Object:
    wanted = {"serverAddressByClientCIDRs": [ADDRESS], "secretRef": {"name": "east"}, **spec}
    return {"metadata": {"name": "east", "uid": "1", "generation": 1}, "spec": wanted}


def secret(version: str = "1", **data: str) -> Object:
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"metadata": {"name": "east", "resourceVersion": version}, "data": encoded}


def kubeconfig(**user: object) -> str:
    return json.dumps(
        {
            "current-context": "m",
            "contexts": [{"name": "m", "context": {"cluster": "m", "user": "m"}}],
            "clusters": [{"name": "m", "cluster": {"server": "https://192.0.2.2:6443"}}],
            "users": [{"name": "m", "user": user}],
        }
    )


def test_base64_may_contain_line_breaks_and_every_address_is_used() -> None:
    addresses = [ADDRESS, {**ADDRESS, "serverAddress": "https://192.0.2.9"}]
    authority = base64.encodebytes(b"PEM" * 40).decode()
    found = member_config(cluster(caBundle=authority, serverAddressByClientCIDRs=addresses), secret(token="abc"))
    assert found.servers == ("https://192.0.2.1:6443", "https://192.0.2.9")
    assert found.ca_data == b"PEM" * 40


def test_kubeconfig_is_preferred_over_a_token_with_the_clusters_address() -> None:
    assert member_config(cluster(), secret(kubeconfig=kubeconfig(token="t"))).servers == ("https://192.0.2.2:6443",)
    found = member_config(cluster(caBundle=base64.b64encode(b"PEM").decode()), secret(token="abc\n"))
    assert (found.servers, found.token, found.ca_data) == (("https://192.0.2.1:6443",), "abc", b"PEM")


@pytest.mark.parametrize(
    ("given", "held", "why"),
    [
        (cluster(syncMode="Pull"), None, "pull mode"),
        (cluster(secretRef={}), None, "no spec.secretRef"),
        (cluster(), None, "not found"),
        (cluster(), secret(), "neither `kubeconfig` nor `token`"),
        (cluster(), secret(kubeconfig="[]"), "not a mapping"),
        (cluster(), secret(kubeconfig=kubeconfig(tokenFile="/etc/shadow")), "references files"),
        (cluster(), secret(kubeconfig=kubeconfig(exec=PLUGIN)), "exec plugins are not allowed"),
        (cluster(), {"metadata": {}, "data": {"token": "!"}}, "not valid base64"),
    ],
)
def test_unusable_credentials_report_a_reason(given: Object, held: Object | None, why: str) -> None:
    with pytest.raises(MemberError, match=why):
        member_config(given, held)


async def test_a_client_is_kept_until_its_credentials_change() -> None:
    clients = MemberClients("test")
    first = clients.member(cluster(), secret(token="a"))
    assert clients.member(cluster(), secret(token="a")) is first
    assert clients.member(cluster(), secret("2", token="a")) is first
    second = clients.member(cluster(), secret("3", token="b"))
    assert second is not first
    assert second.config.token == "b"
    await clients.close()


async def test_a_client_stays_open_for_its_watches_while_the_secret_is_missing() -> None:
    clients = MemberClients("test")
    first = clients.member(cluster(), secret(token="a"))
    with mock.patch.object(first.client, "close", wraps=first.client.close) as close:
        with pytest.raises(MemberError):
            clients.member(cluster(), None)
        await clients.close_unused(["east"])
        assert (close.await_count, clients.in_use(["east"])) == (0, [])

        assert clients.member(cluster(), secret(token="a")) is first
        await clients.close()
        assert close.await_count == 1
