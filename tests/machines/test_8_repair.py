"""A running host restores what other programs remove, and the status names what it cannot restore."""

import json

from tests.host_items import DAMAGE, assert_each_returns
from tests.long_runs import long_run
from tests.machines.conftest import WEB
from tests.machines.sites import plain_site
from tests.waiting import eventually

CNI_FILE = "/etc/cni/net.d/10-hanse.conflist"


@long_run
def test_each_item_returns_while_the_pods_keep_running(operator, tmp_path):
    with plain_site(operator, "repair", 2, tmp_path) as site:

        def shell(script):
            return site.hosts.sh(0, f"PATH=$PATH:/opt/hanse/current/bin\n{script}")

        def status():
            return " ".join(operator.provision("status", site.name).out.split())

        virtual, balanced = (f"{site.address(0).rpartition('.')[0]}.{last}" for last in (200, 201))
        network = {"load_balancer_addresses": [balanced], "ingress": False}
        site.provision({"hosts": [{}, {}], "network": network, "control_plane": {"virtual_address": virtual}})
        site.allow_privileged_pods()
        containers = [{"name": "main", "image": WEB, "ports": [{"containerPort": 8080, "hostPort": 5001}]}]
        pod = site.create_pod(WEB, node="n0", containers=containers)
        assert site.outcome(pod) == "Running"
        policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"}}
        site.kubectl("create", "-f", "-", stdin=json.dumps({**policy, "spec": {"podSelector": {}}}))
        site.kubectl("cordon", "n1")
        site.kubectl("create", "service", "loadbalancer", "shop", "--tcp=80")
        eventually(lambda: balanced in shell("ip address"), "the host has the LoadBalancer IP")
        site.kubectl("uncordon", "n1")
        eventually(lambda: shell("nft list tables").count("hanse") == 3, "the host has its tables")
        before = site.get("pod", pod)["status"]
        pids = " ".join(shell("systemctl show -P MainPID kube-proxy cluster-dns").split())
        damage = {
            "virtual IP": f"ip address flush to {virtual}",
            "LoadBalancer IP": f"ip address flush to {balanced}",
            "network restart": "nft flush ruleset; networkctl reconfigure host0; systemctl restart systemd-networkd",
        }

        assert_each_returns(shell, DAMAGE | damage, pids, CNI_FILE, before["podIP"])

        assert site.get("pod", pod)["status"]["containerStatuses"] == before["containerStatuses"]
        eventually(lambda: "is healthy" in status(), "the cluster is healthy")
        shell(f"ip link delete $(ip -o route show {before['podIP']} | cut -d' ' -f3)")
        eventually(lambda: f"delete them: default/{pod}" in status(), "the status names the Pod")
        assert "is not healthy" in status()
        site.kubectl("wait", "node/n0", "--for=condition=Ready", "--timeout=0")
        site.kubectl("delete", "pod", pod)
        eventually(lambda: "is healthy" in status(), "the cluster is healthy again")
