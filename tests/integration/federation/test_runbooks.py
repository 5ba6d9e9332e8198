"""Runs the federation's runbooks in sequence against the situations that they cover."""

import io
import json
import pathlib
import signal

import psutil
import pytest

from provisioner.errors import InventoryError
from provisioner.progress import PlainProgress
from provisioner.runbooks.execute import execute_runbook
from provisioner.runbooks.library import runbook
from tests.integration.control_plane_processes import ROOT
from tests.integration.federation.command_steps import deployment, run, wait_for_output
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.terminal import member, operator as operator
from tests.kubectl import needs_kubectl

pytestmark = [needs_kubectl, pytest.mark.timeout(600)]  # it runs seven runbooks on three members
FEDERATION = {"FEDERATION": "prod"}


async def run_runbook_to_end(name: str, **variables: str) -> str:
    out = io.StringIO()
    await execute_runbook(runbook(name), {**FEDERATION, **variables}, PlainProgress(out))
    return out.getvalue()


async def test_federation_lifecycle_from_init_to_member_removal(operator: Endpoint, tmp_path: pathlib.Path) -> None:
    with member(tmp_path / "east") as east, member(tmp_path / "west") as west, member(tmp_path / "north") as north:
        logins = {"FIRST_KUBECONFIG": str(east.endpoint.kubeconfig), "SECOND_KUBECONFIG": str(west.endpoint.kubeconfig)}
        first = {"ZONE": "fed.example.com", "FIRST": "east", "SECOND": "west", **logins}
        await run_runbook_to_end("federation_begins", **first)
        with pytest.raises(InventoryError, match="already exists"):
            await run_runbook_to_end("federation_begins", **first)

        # The examples are applied unchanged, and the first one runs in both clusters.
        operator.did("apply", "--validate=strict", "-f", str(ROOT / "federation" / "examples" / "everywhere.yaml"))
        for endpoint in (east.endpoint, west.endpoint):
            ready = ("get", "deployment", "web", "-n", "shop", "-o", "jsonpath={.status.readyReplicas}")
            wait_for_output(endpoint, "2", *ready)
        for example in sorted((ROOT / "federation" / "examples").glob("*.yaml")):
            operator.did("apply", "--validate=strict", "--dry-run=server", "-f", str(example))

        rows = [row.split() for row in run("get", "deploy", "-n", "shop").splitlines()]
        assert rows[0] == ["NAME", "CLUSTER", "READY", "UP-TO-DATE", "AVAILABLE", "AGE", "FEDERATED"]
        assert [row[:3] for row in rows[1:]] == [["web", "east", "2/2"], ["web", "west", "2/2"]]
        assert "no reachable cluster has" in run("get", "deploy", "nothing", code=2)
        assert "unknown kind" in run("get", "lamps", code=2)

        # A third cluster with a conflicting object joins.
        north.endpoint.did("create", "configmap", "federation-begins", "--from-literal=said=other")
        joined = await run_runbook_to_end(
            "federation_cluster_joins", CLUSTER="north", CLUSTER_KUBECONFIG=str(north.endpoint.kubeconfig)
        )
        assert "federate join" in joined
        wait_for_output(north.endpoint, "other", "get", "configmap", "federation-begins", "-o", "jsonpath={.data.said}")

        # A workload that runs in only one cluster moves to another.
        east.endpoint.did("create", "-f", "-", stdin=deployment("solo", 2))
        wait_for_output(east.endpoint, "2", "get", "deployment", "solo", "-o", "jsonpath={.status.readyReplicas}")
        solo = {"NAMESPACE": "default", "OBJECT": "deployment/solo"}
        await run_runbook_to_end("federation_application_moves", **solo, SOURCE="east", TARGET="west")
        wait_for_output(west.endpoint, "2", "get", "deployment", "solo", "-o", "jsonpath={.status.readyReplicas}")
        assert "NotFound" in east.endpoint.kubectl("get", "deployment", "solo").stderr

        # One of three clusters is lost, and its replicas fail over.
        two_regions = json.dumps(policy_for_web())
        operator.did("apply", "-f", "-", stdin=two_regions)
        with pytest.raises(InventoryError, match="east is Ready"):
            await run_runbook_to_end("federation_region_lost", CLUSTER="east")
        east.running.send_signal(signal.SIGSTOP)
        wait_for_output(operator, "Unreachable", "get", "clusters.federation", "east", "-o", "jsonpath={.status.phase}")
        part = json.loads(run("get", "deployments", "-A", "--json"))
        found = {one["metadata"]["labels"]["federation.hanse.io/cluster"] for one in part["items"]}
        assert "west" in found
        assert "east" not in found
        assert "cluster east is omitted: it did not respond in time" in part["warnings"]
        await run_runbook_to_end("federation_region_lost", CLUSTER="east")
        others = ("get", "placement", "deployment.apps-web", "-n", "shop", "-o", "jsonpath={.spec.clusters[*].name}")
        wait_for_output(operator, "north west", *others)
        east.running.send_signal(signal.SIGCONT)
        wait_for_output(operator, "Ready", "get", "clusters.federation", "east", "-o", "jsonpath={.status.phase}")

        # A member leaves. A workload pinned to it is moved first, and the rest are evicted.
        await run_runbook_to_end("federation_application_moves", **solo, SOURCE="west", TARGET="north")
        await run_runbook_to_end("federation_cluster_leaves", CLUSTER="west")
        assert "NotFound" in operator.kubectl("get", "clusters.federation", "west").stderr
        assert psutil.pid_exists(west.running.pid)


def policy_for_web() -> dict[str, object]:
    """Return a policy with a two-second toleration instead of thirty."""
    return {
        "apiVersion": "federation.hanse.io/v1beta1",
        "kind": "PropagationPolicy",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
            "failover": {"tolerationSeconds": 2},
        },
    }
