"""Namespaces are kept apart on real nodes, by NetworkPolicies and by the default Pod Security level."""

import contextlib
import socket
import uuid

import yaml

from tests.machines.conftest import NAME, WEB, Operator, machine_address, run
from tests.waiting import eventually

TRY = "wget -T {seconds} -q -O /dev/null http://{address}/"


def pod(name: str, labels: dict[str, str], command: str = "") -> dict[str, object]:
    container: dict[str, object] = {"name": "main", "image": WEB}
    if command:
        container["command"] = ["/bin/busybox", "sh", "-c", command]
    metadata = {"name": name, "labels": labels}
    spec = {"restartPolicy": "Never", "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def test_a_neighbour_with_a_route_reaches_only_node_ports(cluster: Operator, namespace: str) -> None:
    def connects(address: str, port: int) -> bool:
        with contextlib.suppress(TimeoutError), socket.create_connection((address, port), timeout=3):
            return True
        return False

    cluster.kubectl("apply", "-n", namespace, "-f", "-", stdin=yaml.safe_dump(pod("server", {"app": "server"})))
    cluster.kubectl("wait", "-n", namespace, "--for=condition=Ready", "pod/server", "--timeout=100s")
    cluster.kubectl("expose", "pod", "server", "-n", namespace, "--port=80", "--type=NodePort")
    service, node = cluster.get("service", "server", "-n", namespace)["spec"], machine_address(cluster, 2)
    ports = {
        cluster.get("pod", "server", "-n", namespace)["status"]["podIP"]: 80,
        service["clusterIP"]: 80,
        cluster.get("service", "kube-dns", "-n", "kube-system")["spec"]["clusterIP"]: 53,
    }
    url = f"http://{node}:{service['ports'][0]['nodePort']}/"
    eventually(lambda: run(["curl", "-sf", "--noproxy", "*", "-m3", url]).code == 0, "the node port answers")
    for address, port in ports.items():
        assert run(["ip", "route", "add", address, "via", node]).code == 0
        try:
            assert not connects(address, port), address
        finally:
            run(["ip", "route", "delete", address, "via", node])


def test_network_policy_applies_to_new_pods_immediately(cluster: Operator) -> None:
    namespace = f"walls-{uuid.uuid4().hex[:6]}"
    cluster.create_namespace(namespace)
    try:
        cluster.kubectl("apply", "-n", namespace, "-f", "-", stdin=yaml.safe_dump(pod("server", {"app": "server"})))
        cluster.kubectl("wait", "-n", namespace, "--for=condition=Ready", "pod/server", "--timeout=100s")
        address = cluster.get("pod", "server", "-n", namespace)["status"]["podIP"]
        talks = {
            "podSelector": {"matchLabels": {"may": "talk"}},
            "policyTypes": ["Egress"],
            "egress": [{"to": [{"podSelector": {"matchLabels": {"app": "server"}}}], "ports": [{"port": 80}]}],
        }
        closed = {"podSelector": {"matchLabels": {"may": "not"}}, "policyTypes": ["Egress"]}
        objects = [
            {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec}
            for name, spec in (("open", talks), ("closed", closed))
        ]
        # One Pod has a long timeout and one a short timeout; each makes a single attempt.
        objects += [pod(f"talk-{n}", {"may": "talk"}, TRY.format(seconds=30, address=address)) for n in range(3)]
        objects += [pod(f"not-{n}", {"may": "not"}, TRY.format(seconds=2, address=address)) for n in range(3)]
        cluster.kubectl("apply", "-n", namespace, "-f", "-", stdin=yaml.safe_dump_all(objects))

        def phases() -> dict[str, set[str]]:
            by_label: dict[str, set[str]] = {}
            for obj in cluster.get("pods", "-n", namespace, "-l", "may")["items"]:
                by_label.setdefault(obj["metadata"]["labels"]["may"], set()).add(obj["status"]["phase"])
            return by_label

        def ended() -> bool:
            return not {"Pending", "Running"} & set().union(*phases().values())

        eventually(ended, "all have tried", timeout=100)
        assert phases() == {"talk": {"Succeeded"}, "not": {"Failed"}}
    finally:
        cluster.kubectl("delete", "namespace", namespace, "--wait=false")


def test_role_edit_reaches_no_node_until_an_administrator_runs_the_named_command(cluster: Operator) -> None:
    namespace = f"team-{uuid.uuid4().hex[:6]}"
    here, tenant = f"--namespace={namespace}", "--as=ci"
    spec = {
        "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "main", "image": WEB, "volumeMounts": [{"name": "logs", "mountPath": "/logs"}]}],
        "volumes": [{"name": "logs", "hostPath": {"path": "/var/log"}}],
    }
    template = {"metadata": {"labels": {"app": "agent"}}, "spec": spec}
    agent = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"}}
    agent["spec"] = {"selector": {"matchLabels": {"app": "agent"}}, "template": template}
    command = f"kubectl label --overwrite namespace {namespace} pod-security.kubernetes.io/enforce=privileged"
    cluster.create_namespace(namespace)
    try:
        cluster.kubectl("create", "rolebinding", "ci", here, "--clusterrole=edit", "--user=ci")
        eventually(lambda: cluster.try_kubectl("get", "pods", here, tenant).code == 0, "the tenant has its role")
        refused = cluster.try_kubectl("run", "root", here, tenant, f"--image={WEB}", "--privileged")
        accepted = cluster.try_kubectl("create", "-f-", here, tenant, stdin=yaml.safe_dump(agent))

        assert (refused.code, accepted.code) == (1, 0)
        assert command in refused.err
        assert command in accepted.err
        eventually(lambda: command in cluster.kubectl("describe", "daemonset/agent", here), "an Event has the command")
        eventually(lambda: command in cluster.provision("status", NAME).out, "the status has the command")
        assert "Forbidden" in cluster.try_kubectl(*command.split()[1:], tenant).err

        cluster.kubectl(*command.split()[1:])

        cluster.kubectl("rollout", "status", "daemonset/agent", here, "--timeout=100s")
        assert "Seccomp:\t2" in cluster.kubectl("exec", "daemonset/agent", here, "--", "cat", "/proc/1/status")
        eventually(lambda: command not in cluster.provision("status", NAME).out, "the problem has ended")
    finally:
        cluster.kubectl("delete", "namespace", namespace, "--wait=false")
