"""A maintenance window patches a cluster with one node, and hosts that have no Node."""

import json
import pathlib
import time

import pytest

from cluster.maintenance.permission import NAME, NAMESPACE
from provisioner.machines.base_image import DEFAULT_IMAGE
from tests.machines.conftest import WEB, Operator
from tests.machines.existing_hosts import OTHER, plain_machines, second_operator, static
from tests.machines.package_archive import ONLY_THAT_ARCHIVE, VERSIONS, security_update, update
from tests.machines.used_hosts import USED, job, tolerant_deployment
from tests.machines.windows import Maintained, local_cluster
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1800)


def test_the_only_node_gets_security_updates_and_reboots_despite_a_budget(
    operator: Operator, tmp_path: pathlib.Path
) -> None:
    with local_cluster(operator, "alone", 1) as site:
        site.deploy()
        site.on_hosts(security_update())

        site.set_window(tmp_path)

        assert not site.wait_for_end().left_undone
        assert site.on_hosts(f"test ! -e /run/reboot-required && {VERSIONS}") == ["2 1 "]
        assert site.get("deployment", "web")["status"]["readyReplicas"] == 2
        status = site.provision("status", site.name)
        assert "Last patched on 20" in status
        assert "The next maintenance window opens at 20" in status

        site.set_window(tmp_path, is_open=False)

        assert site.on_hosts("systemctl list-units --no-legend 'host-maintenance*'") == [""]
        assert "maintenance" not in site.kubectl("get", "configmaps", "-n", "kube-system")


def test_a_window_gets_past_a_used_host_and_odd_workloads(operator: Operator, tmp_path: pathlib.Path) -> None:
    master, used, last = (f"used-{number}" for number in "123")
    with local_cluster(operator, "used", 3, "--masters=1") as site:
        site.on_hosts(USED, only=used)
        site.on_hosts(update("hanse-security"), only=used)
        site.on_hosts(ONLY_THAT_ARCHIVE + update("hanse-security"), only=master)
        site.on_hosts(security_update() + update("hanse-stuck", fields="Depends: hanse-absent"), only=last)
        site.kubectl("apply", "-f-", stdin=tolerant_deployment(WEB, last))
        site.kubectl("apply", "-f-", stdin=job("import", WEB, last, "until [ -e /tmp/end ]; do sleep 1; done"))

        site.set_window(tmp_path)

        def waits_for_job() -> bool:
            time.sleep(5)
            return "Job default/import" in site.kubectl("get", "configmap", NAME, "-n", NAMESPACE, "-ojson")

        eventually(waits_for_job, "the drain waits", 400)
        site.kubectl("exec", "job/import", "--", "touch", "/tmp/end")
        progress = site.wait_for_end()

        [skipped] = progress.left_undone
        assert skipped.startswith(f"{used} was skipped: cannot refresh the package indexes")
        assert (progress.ended_jobs, site.get("job", "import")["status"]["succeeded"]) == ((), 1)
        versions = "test ! -e /run/reboot-required && dpkg-query --show --showformat='${Version}' hanse-security"
        assert site.on_hosts(versions) == ["2", "1", "2"]
        status = site.operator.provision("status", site.name).out
        assert f"not installed on {last}: hanse-stuck (its dependencies cannot be met" in status
        assert f"unattended-upgrades is on for {used}" in status


def test_a_master_and_an_etcd_host_without_a_node_are_patched(operator: Operator, tmp_path: pathlib.Path) -> None:
    with second_operator(operator) as person, plain_machines(person, DEFAULT_IMAGE, 3) as hosts:
        roles = zip(hosts.spec.hosts, ("etcd", "control_plane", "node"), strict=True)
        entries = [{"name": host.name, "address": host.address, "roles": [role]} for host, role in roles]
        (path := tmp_path / "hosts.yaml").write_text(
            json.dumps({"ssh": {"key": str(hosts.home.ssh_key)}, "hosts": entries})
        )
        created = static(person, str(path), "--accept-new-host-keys")
        assert created.code == 0, created.err
        site = Maintained(person, OTHER, hosts.home.ssh_key)
        site.on_hosts(security_update())

        site.set_window(tmp_path)

        assert site.wait_for_end().done == ("plain-3", "plain-1", "plain-2")
        assert site.on_hosts(f"test ! -e /run/reboot-required && {VERSIONS}") == ["2 1 "] * 3
        assert site.status()["hosts_healthy"]
        site.provision("destroy", OTHER)
        assert hosts.sh(0, "find /etc /var/lib -name 'host-maintenance*' -o -name patched") == ""
