"""The traffic test of a new cluster and of added hosts, on simulated hosts."""

import dataclasses

import pytest

from cluster.machinery.status_errors import Forbidden
from inventory.model import PodNetwork
from inventory.sources.nspawn import local_cluster
from provisioner.actions.cluster.traffic import MAX_NODES, NAME, TEST_TRAFFIC, nodes_to_test
from provisioner.transports.base import CommandResult
from tests.operators.commands import COMMANDS
from tests.operators.history import run_history
from tests.operators.simulated.seams import replaced
from tests.operators.simulated.site import simulated_site
from tests.operators.site import KILLED

CREATE = ["cluster", "sim", "--nodes=1"]


@pytest.fixture
def site(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=True) as simulated:
        yield simulated


def without_traffic():
    async def time_out(*_):
        return CommandResult(28, "", "curl: (28) Connection timed out")

    return replaced("provisioner.operations.pod_exec:exec_in_pod", time_out)


def test_it_is_repeated_after_a_kill_and_a_failure_until_it_passes(site):
    assert site.provision(0, CREATE, f"before {TEST_TRAFFIC}").exit_code == KILLED
    with without_traffic():
        failed = site.provision(0, CREATE)
    assert failed.exit_code == 1
    assert "Pods cannot reach each other: sim-1 to sim-1" in failed.stderr
    assert not [path for path in site.fingerprint() if NAME in path]
    assert "provision cluster sim" in site.provision(0, ["status", "sim"]).stdout

    passed = site.provision(0, CREATE)

    assert (passed.exit_code, TEST_TRAFFIC in passed.stderr) == (0, True)
    assert not [path for path in site.fingerprint() if NAME in path]
    with without_traffic():
        assert "Nothing to do" in site.provision(0, CREATE).stdout


def test_an_added_host_is_tested_with_a_node_that_is_ready(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [], size=(3, 0))
        add = COMMANDS["add_worker"].prepare(team)
        site._world.named("host-1").stop("kubelet")
        site._world.changed()

        with without_traffic():
            assert "host-2 to host-4" in str(team.run(add))
            assert team.run(add).exit_code == 1
        team.succeed(*add)

        assert not [path for path in site.fingerprint() if NAME in path]


def test_it_can_be_skipped_for_good(site):
    with without_traffic():
        assert site.provision(0, [*CREATE, "--skip-check=net.traffic"]).exit_code == 0
        assert "Nothing to do" in site.provision(0, CREATE).stdout


def test_a_policy_that_rejects_its_objects_causes_a_warning(site):
    async def deny(*_):
        raise Forbidden('admission webhook "limits.test" denied the request')

    with replaced("provisioner.operations.smoke:get_or_create", deny):
        done = site.provision(0, CREATE)

    assert done.exit_code == 0
    assert "warning: traffic is not tested" in done.stderr


def test_large_clusters_are_sampled_and_other_cni_plugins_are_not_tested():
    spec = local_cluster("dev", 50, "10.89.0.0/24", "/key")
    names = [node.name for node in nodes_to_test(spec)]
    assert (len(set(names)), names[0], names[-1]) == (MAX_NODES, "dev-1", "dev-50")

    network = dataclasses.replace(spec.network, pod_network=PodNetwork.NONE)
    assert not nodes_to_test(dataclasses.replace(spec, network=network))
