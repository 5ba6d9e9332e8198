"""`provision verify --provider` creates, tests and destroys a cluster on real hosts."""

import json

import pytest

from tests.long_runs import long_run
from tests.machines.conftest import NAME
from tests.machines.instances import booted
from tests.machines.simulated_clouds import hetzner as hetzner, instances_of, person as person

pytestmark = pytest.mark.timeout(2700)
TRIAL = f"{NAME}-trial"
ALWAYS = {"creation", "second run", "smoke test", "reboot", "destruction", "leftovers"}


def passed_checks(operator, tmp_path, *options):
    done = operator.provision("verify", TRIAL, f"--report={tmp_path}/report", "--yes", *options, timeout=2400)
    print(done.err, done.out)
    assert done.code == 0
    assert not (operator.home / "clusters" / TRIAL).exists()
    report = json.loads((tmp_path / "report").read_text())
    return {check["name"] for check in report["checks"] if check["status"] == "passed"}


def test_local_provider_passes_the_checks_for_one_machine(operator, tmp_path):
    assert passed_checks(operator, tmp_path, "--provider=local", "--nodes=1") == ALWAYS


@long_run
def test_simulated_cloud_passes_all_checks_and_is_left_empty(person, hetzner, tmp_path):
    before, hosts = hetzner.left(), instances_of(person, TRIAL, hetzner)

    with booted(hosts):
        options = (*hetzner.options, f"--network={hosts.network}", "--admin-cidr=0.0.0.0/0")
        passed = passed_checks(person, tmp_path, *options)

    assert passed == ALWAYS | {"firewall", "LoadBalancer Service", "API failover", "deleted machine"}
    assert hetzner.left() == before
