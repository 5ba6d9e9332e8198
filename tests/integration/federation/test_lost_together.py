"""Two of three members stop together. The status gives the reason, and its command releases the failover."""

import contextlib
import json
import pathlib
import re
import signal

import pytest

from tests.integration.federation.command_steps import deployment, run, wait_for_output
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.terminal import member, operator as operator
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)
POLICY = {
    "apiVersion": "federation.hanse.io/v1beta1",
    "kind": "PropagationPolicy",
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {
        "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}],
        "failover": {"tolerationSeconds": 2},
    },
}
REPLICAS = ("get", "deployment", "web", "-o", "jsonpath={.spec.replicas}")


def test_command_in_the_status_releases_the_failover(operator: Endpoint, tmp_path: pathlib.Path) -> None:
    with contextlib.ExitStack() as stack:
        members = {name: stack.enter_context(member(tmp_path / name)) for name in ("east", "north", "west")}
        run("init", "prod", "--dns-zone=fed.example.com")
        for name, cluster in members.items():
            run("join", name, f"--kubeconfig={cluster.endpoint.kubeconfig}")
        operator.did("apply", "-f", "-", stdin=json.dumps(POLICY))
        operator.did("apply", "-f", "-", stdin=deployment("web", 6))
        wait_for_output(members["west"].endpoint, "2", *REPLICAS)
        assert "it is Ready, not Unreachable" in run("confirm-lost", "east", code=2)

        for name in ("east", "north"):
            members[name].running.send_signal(signal.SIGSTOP)
            stack.callback(members[name].running.send_signal, signal.SIGCONT)
        hold = r"of member cluster east is held: .* no backup bucket .*\n.*: federate (confirm-lost east north)\n"
        command = eventually(lambda: re.search(hold, run("status")), "the status names the hold")[1]
        assert "not found" in run("confirm-lost", "east", "south", code=2)
        wait_for_output(members["west"].endpoint, "2", *REPLICAS)

        run(*command.split())

        wait_for_output(members["west"].endpoint, "6", *REPLICAS)
        assert json.loads(run("status", "--json"))["holds"] == []
