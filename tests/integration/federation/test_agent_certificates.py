"""Agent certificates: renewal, recovery after expiry, and denial for the wrong cluster."""

import datetime as dt
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.client.certificate_requests import REQUESTS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.machinery.objects import Object
from cluster.testing import ControlPlane, control_plane
from federation.agent.credentials import Credentials, load
from federation.membership import agents
from tests.integration.federation.agents import Federation, agent, call, federation
from tests.waiting import eventually

LIFE = 6
"""Certificate lifetime in seconds."""


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    with federation(tmp_path_factory.mktemp("home"), f"--cluster-signing-duration={LIFE}s") as running:
        yield running


@pytest.fixture(scope="module")
def member() -> Iterator[ControlPlane]:
    with control_plane() as plane:
        yield plane


def held(member: ControlPlane, name: str) -> Credentials | None:
    return call(load_kubeconfig(member.kubeconfig), lambda client: load(client, name))


def test_certificate_is_renewed_and_recovered_after_expiry_without_a_token(
    world: Federation, member: ControlPlane, tmp_path: Path
) -> None:
    invited = world.federate("join", "one", "--pull")
    ends = set()

    def is_ready() -> bool:
        if (found := held(member, "one")) is not None:
            ends.add(found.ends)
        return world.cluster("one").get("phase") == "Ready"

    with agent(tmp_path / "first.log", member.kubeconfig, invited["arguments"]):
        eventually(is_ready, "the member is ready")
        Path(invited["tokenFile"]).unlink()

        eventually(lambda: is_ready() and len(ends) > 1, "a renewal, and ready with it")
    is_ready()  # records a renewal just before the agent stopped
    eventually(lambda: dt.datetime.now(dt.UTC) > max(ends), "its time is over")
    last = max(ends)
    with agent(tmp_path / "second.log", member.kubeconfig, invited["arguments"]):
        eventually(lambda: is_ready() and max(ends) > last, "the member is back, alone")
        eventually(lambda: "authenticated to" in (tmp_path / "second.log").read_text(), "the agent logs it")
    assert "BEGIN" not in (tmp_path / "second.log").read_text()


def test_one_cluster_cannot_join_under_two_names(world: Federation, member: ControlPlane, tmp_path: Path) -> None:
    eventually(lambda: world.cluster("one"), "it is a member already")
    invited = world.federate("join", "twin", "--pull")

    def denied() -> list[Object]:
        requests = world.call(lambda client: client.list(REQUESTS))["items"]
        return [
            condition
            for one in requests
            if one["spec"]["signerName"] == agents.SIGNER
            for condition in (one.get("status") or {}).get("conditions") or ()
            if condition["type"] == "Denied"
        ]

    with agent(tmp_path / "log", member.kubeconfig, invited["arguments"]):
        eventually(denied, "it is refused")
    assert "is already a member as one" in denied()[0]["message"]
    assert world.cluster("twin").get("phase", "Pending") == "Pending"
    message = world.federate("join", "twin", "--pull", f"--kubeconfig={member.kubeconfig}", code=1)
    assert "is already a member as one" in message["why"]


def test_agent_does_not_send_its_token_to_a_server_with_another_ca(
    world: Federation, member: ControlPlane, tmp_path: Path
) -> None:
    invited = world.federate("join", "three", "--pull")
    arguments = [one for one in invited["arguments"] if "hash" not in one]
    wrong = f"--discovery-token-ca-cert-hash=sha256:{'0' * 64}"
    before = len(world.call(lambda client: client.list(REQUESTS))["items"])
    with agent(tmp_path / "log", member.kubeconfig, [*arguments, wrong]):
        eventually(lambda: "none of the presented CAs" in (tmp_path / "log").read_text(), "it says so")
    assert len(world.call(lambda client: client.list(REQUESTS))["items"]) == before
