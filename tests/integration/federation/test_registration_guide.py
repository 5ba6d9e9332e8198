"""Run the commands of docs/federation/register-clusters.md, with single-process clusters as the members."""

import os
import pathlib

import pytest

from tests.docs.guides import Terminal, guide
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.terminal import member, operator as operator
from tests.kubectl import needs_kubectl
from tests.waiting import eventually

pytestmark = [needs_kubectl, pytest.mark.timeout(240)]
PAGE = "register-clusters"


def test_two_clusters_are_registered_and_share_a_deployment(operator: Endpoint, tmp_path: pathlib.Path) -> None:
    clusters = pathlib.Path(os.environ["HANSE_HOME"], "clusters")
    clusters.mkdir(parents=True)
    terminal = Terminal(tmp_path, {"KUBECONFIG": str(tmp_path / "user-kubeconfig")})

    with member(clusters / "east"), member(clusters / "west") as west:
        joined = terminal.follow(PAGE, "Create the federation", "Register the clusters")
        assert [line.split()[:2] for line in joined.splitlines()[-2:]] == [["east", "Ready"], ["west", "Ready"]]

        deploy, show = guide(PAGE)["Deploy to both clusters"]
        terminal.run(deploy)
        rows = [line.split()[:3] for line in terminal.run(show).splitlines()[-2:]]
        assert rows == [["web", "east", "2/2"], ["web", "west", "2/2"]]
        eventually(lambda: "4 applied" in terminal.follow(PAGE, "Check the federation"), "both objects are applied")

        terminal.follow(PAGE, "Unregister a cluster")
        assert "NotFound" in operator.kubectl("get", "clusters.federation", "west").stderr
        terminal.follow(PAGE, "Delete the federation")
        assert not operator.kubeconfig.exists()
        west.endpoint.did("get", "deployment", "web")
