"""A cluster without Hanse's Pod network."""

import json
import pathlib

from tests.long_runs import long_run
from tests.machines.conftest import WEB
from tests.machines.site_services import send
from tests.machines.sites import plain_site
from tests.waiting import eventually


@long_run
def test_cluster_runs_with_a_third_party_cni_configuration_and_a_chained_plugin(operator, tmp_path):
    ipam = {"type": "host-local", "subnet": "10.244.0.0/24"}
    plugins = [
        {"type": "other-net", "ipam": ipam},
        {"type": "tuning", "sysctl": {"net.core.somaxconn": "777"}},
    ]
    with plain_site(operator, "other-cni", 1, tmp_path) as site:
        site.provision({"hosts": [{}], "network": {"pod_network": "none", "kube_proxy": False}})
        assert "network not ready" in operator.provision("status", site.name).out
        assert site.hosts.sh(0, "ls /etc/cni/net.d; systemctl is-active kube-proxy; true") == "inactive\n"

        configuration = json.dumps({"cniVersion": "1.0.0", "name": "other", "plugins": plugins})
        send(site.hosts, 0, "/opt/cni/bin/other-net", pathlib.Path("/usr/lib/cni/ptp").read_bytes())
        send(site.hosts, 0, "/etc/cni/net.d/05-other.conflist", configuration.encode())
        site.kubectl("wait", "node/n0", "--for=condition=Ready", "--timeout=120s")
        pod = site.create_pod(WEB, node="n0")

        def failing_status():
            output = operator.provision("status", site.name).out
            return "NodeCannotStartPods" in output and output

        status = eventually(failing_status, "status reports the missing plugin", timeout=120)
        assert "is not healthy" in status
        assert "tuning" in site.kubectl("describe", "pod", pod)

        send(site.hosts, 0, "/opt/cni/bin/tuning", pathlib.Path("/usr/lib/cni/tuning").read_bytes())
        assert site.outcome(pod) == "Running"
        assert site.kubectl("exec", pod, "--", "cat", "/proc/sys/net/core/somaxconn") == "777\n"
        eventually(lambda: "is healthy" in operator.provision("status", site.name).out, "the problem has ended")
