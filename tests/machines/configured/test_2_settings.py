"""The settings that the cluster was created with are in effect. They are then changed, broken and removed."""

import json
import pathlib
import uuid

import jsonschema
import pytest
import yaml
from cryptography import x509

from tests.long_runs import long_run
from tests.machines import site_services
from tests.machines.configured.story import MASTER, TEMPLATE_TEXT, WORKER
from tests.machines.conftest import WEB
from tests.machines.site_services import send, sleeper
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(900)

CTR = "/opt/hanse/current/bin/ctr --namespace k8s.io"
AUDIT_LOG = "/var/log/hanse/audit/audit.log"


@pytest.fixture(scope="module")
def second(site, first, registry):
    secure, _ = registry
    plane = first["control_plane"]
    return {
        **first,
        "registries": {secure: first["registries"][secure]},
        "pull_proxy": {**first["pull_proxy"], "no_proxy": [site.address(MASTER), "origin.test"]},
        "image_archives": ["second.tar.gz"],
        "control_plane": {
            **plane,
            "oidc": {**plane["oidc"], "client_id": "other", "username_prefix": "-"},
            "audit": {"policy": "policy.yaml", "max_backups": 2, "max_megabytes": 1},
            "admission": {"disable": ["DefaultTolerationSeconds"]},
            "pod_security": {"enforce": "restricted", "exempt_namespaces": ["default"]},
            "extra_args": {"apiserver": {"service-node-port-range": "21000-21100"}, "etcd": {"snapshot-count": 6000}},
        },
        "kubelet": {"maxPods": 40},
        "sysctls": {"net.core.somaxconn": 2345},
        "files": [{"path": "/etc/site/token", "source": "token", "mode": "0600"}],
        "groups": {"fast": {"runtimes": {"other": {"binary": "/usr/bin/crun"}}}},
        "hosts": [{}, {"groups": ["fast"], "labels": {"tier": "b"}, "taints": ["dedicated=b:PreferNoSchedule"]}],
    }


def token(site, issuer, client):
    return site_services.id_token(issuer, site.folder / "site-ca.crt", client, "u1", {"groups": ["ops"]})


def max_pods(site):
    return [node["status"]["capacity"]["pods"] for node in site.get("nodes")["items"]]


def runtime_classes(site):
    return [runtime_class["handler"] for runtime_class in site.get("runtimeclasses")["items"]]


def runtime_of(site, pod):
    container = site.get("pod", pod)["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    return site.hosts.sh(WORKER, f"cat /run/containerd/io.containerd.runtime.v2.task/k8s.io/{container}/runtime")


def pinned_images(site):
    lines = site.hosts.sh(WORKER, f"{CTR} images list").splitlines()
    return [line.split()[0] for line in lines if line.startswith("air-gap.test/") and "pinned=pinned" in line]


def audit_levels(site):
    """Create an object, and return the levels at which the audit log has recorded that."""
    name = f"audited-{uuid.uuid4().hex[:8]}"
    site.kubectl("create", "configmap", name)
    return {json.loads(line)["level"] for line in site.hosts.sh(MASTER, f"grep {name} {AUDIT_LOG}; true").splitlines()}


def node_port_rejection(site):
    """Return the error for a port of the default range. A dry run does not check the range."""
    return site.try_kubectl("create", "service", "nodeport", "port", "--tcp=80", "--node-port=30001").err


EXTERNAL_IP = ("expose", "service", "kubernetes", "--name=external", "--selector=a=b", "--external-ip=192.0.2.1")
UNPRIVILEGED = ("run", "unprivileged", f"--image={WEB}")
PRIVILEGED = ("run", "privileged", f"--image={WEB}", "--privileged")


def test_the_inventory_matches_the_printed_schema(site):
    schema = json.loads(site.operator.provision("inventory", "--schema").out)

    jsonschema.validate(yaml.safe_load((site.folder / "cluster.yaml").read_text()), schema)


def test_images_come_from_registries_a_mirror_and_an_archive(site, registry, proxy):
    secure, plain = registry

    assert [site.pull(f"{host}/app:1") for host in (secure, plain, "origin.test")] == ["Running"] * 3
    assert set(proxy[1]) == {f"CONNECT {secure}"}
    assert site.outcome(site.create_pod("air-gap.test/first:1")) == "Running"
    assert pinned_images(site) == ["air-gap.test/first:1"]


def test_images_load_reaches_every_node(site):
    (site.folder / "local.tar").write_bytes(sleeper("docker.io/library/local:1"))

    done = site.operator.provision("images", "load", site.name, str(site.folder / "local.tar"))

    assert done.code == 0, done.err
    assert [site.outcome(site.create_pod("local:1", node=node)) for node in ("n0", "n1")] == ["Running"] * 2


def test_an_abac_policy_grants_only_what_it_names(site):
    assert site.try_kubectl("get", "pods", "--as=reader").code == 0
    assert "Forbidden" in site.try_kubectl("get", "secrets", "--as=reader").err
    assert "Forbidden" in site.try_kubectl("delete", "pod", "any", "--as=reader").err


def test_control_plane_has_its_settings(site, issuer):
    user = eventually(lambda: site.user_of(token(site, issuer, "hanse")), "the apiserver has the provider's keys")
    assert (user["username"], user["groups"][0]) == ('a "b" {{ 6 * 7 }} $HOME %h\\:u1', "oidc:ops")
    assert audit_levels(site) == {"Metadata"}
    assert "external IPs" in site.rejection(*EXTERNAL_IP)
    assert "baseline" in site.rejection(*PRIVILEGED)
    assert "20000-20100" in node_port_rejection(site)
    assert site.get("lease", "kube-scheduler", "-n", "kube-system")["spec"]["leaseDurationSeconds"] == 20
    assert "--terminated-pod-gc-threshold=100" in site.command_line(MASTER, "kube-controller-manager")
    assert "--snapshot-count=5000" in site.command_line(MASTER, "etcd")
    served = x509.load_pem_x509_certificate(site.hosts.sh(MASTER, "cat /etc/kubernetes/pki/apiserver.crt").encode())
    served.verify_directly_issued_by(x509.load_pem_x509_certificate((site.folder / "own-ca.crt").read_bytes()))


def test_nodes_have_their_settings(site):
    node = site.get("node", "n1")
    assert max_pods(site) == ["50", "60"]
    assert node["status"]["allocatable"]["cpu"] == f"{int(node['status']['capacity']['cpu']) * 1000 - 100}m"
    configuration = json.loads(site.kubectl("get", "--raw", "/api/v1/nodes/n1/proxy/configz"))["kubeletconfig"]
    assert configuration["evictionHard"]["memory.available"] == "50Mi"
    assert node["metadata"]["labels"].items() >= {"node-role.kubernetes.io/worker": "", "tier": "a"}.items()
    assert node["spec"]["taints"] == [{"key": "dedicated", "value": "a", "effect": "PreferNoSchedule"}]
    assert "--sync-frequency=30s" in site.command_line(WORKER, "kubelet")
    assert "--v=2" in site.command_line(WORKER, "kube-proxy")
    shown = site.hosts.sh(WORKER, "cd /etc/site; cat /proc/sys/net/core/somaxconn note token; stat -c ' %a' token")
    assert shown == f"1234\n{TEMPLATE_TEXT}first secret 600\n"
    site.hosts.sh(MASTER, "ls /data/etcd/member /data/kubelet/config.yaml /data/containerd/io.containerd.metadata*")


def test_pod_runs_with_an_additional_runtime(site):
    eventually(lambda: runtime_classes(site) == ["crun"], "the RuntimeClass exists", timeout=120)
    pod = site.create_pod(WEB, node="", runtimeClassName="crun")

    assert site.outcome(pod) == "Running"
    assert runtime_of(site, pod) == "/usr/bin/crun"


@long_run
def test_plugin_stays_chained_into_the_built_in_network(site):
    path = "/etc/cni/net.d/10-hanse.conflist"
    configuration = json.loads(site.hosts.sh(WORKER, f"cat {path}"))
    configuration["plugins"].append({"type": "tuning", "sysctl": {"net.core.somaxconn": "777"}})
    configuration["plugins"][0]["mtu"] = 1300  # makes kube-proxy write the file again
    send(site.hosts, WORKER, "/opt/cni/bin/tuning", pathlib.Path("/usr/lib/cni/tuning").read_bytes())
    send(site.hosts, WORKER, path, json.dumps(configuration).encode(), "644")
    site.hosts.sh(WORKER, "systemctl restart kube-proxy")
    eventually(lambda: "1300" not in site.hosts.sh(WORKER, f"cat {path}"), "kube-proxy has written the file")

    pod = site.create_pod(WEB)

    assert site.outcome(pod) == "Running"
    assert site.kubectl("exec", pod, "--", "cat", "/proc/sys/net/core/somaxconn") == "777\n"


def test_dry_run_shows_the_difference_without_secrets(site, second):
    (site.folder / "token").write_text("second secret")

    plan = site.provision(second, "--dry-run")

    for line in ("-maxPods: 50", "+maxPods: 40", "n1: change /etc/site/token", "n0: restart kube-apiserver"):
        assert line in plan
    assert "n1: import second.tar.gz" in plan
    assert "second secret" not in plan
    assert "puller" not in plan
    assert site.hosts.sh(WORKER, "cat /etc/site/token") == "first secret"


def test_change_settings(site, second, registry, issuer, proxy):
    secure, plain = registry
    site.kubectl("label", "node", "n1", "by-hand=yes")
    site.kubectl("taint", "node", "n1", "by-hand:PreferNoSchedule")

    output = site.provision(second)

    assert output.rindex("n0: restart") < output.index("n1: change")
    proxy[1].clear()
    assert (site.pull(f"{secure}/app:1"), proxy[1]) == ("Running", [])
    assert "HTTP response to HTTPS client" in site.pull(f"{plain}/app:1")
    assert "connection refused" in site.pull("origin.test/app:1")
    assert pinned_images(site) == ["air-gap.test/second:1"]
    assert site.user_of(token(site, issuer, "other"))["username"] == "u1"
    assert site.user_of(token(site, issuer, "hanse")) is None
    assert audit_levels(site) == {"Request"}
    assert site.rejection(*EXTERNAL_IP) == site.rejection(*PRIVILEGED) == ""
    assert "restricted" in site.rejection(*PRIVILEGED, "--namespace=kube-public")
    assert "tolerations" not in site.kubectl(*PRIVILEGED, "--dry-run=server", "-o", "json")
    assert "21000-21100" in node_port_rejection(site)
    assert "--snapshot-count=6000" in site.command_line(MASTER, "etcd")
    node = site.get("node", "n1")
    assert max_pods(site) == ["40", "40"]
    assert node["metadata"]["labels"].items() >= {"tier": "b", "by-hand": "yes"}.items()
    assert "node-role.kubernetes.io/worker" not in node["metadata"]["labels"]
    assert {(taint["key"], taint.get("value")) for taint in node["spec"]["taints"]} == {
        ("by-hand", None),
        ("dedicated", "b"),
    }
    assert site.hosts.sh(WORKER, "cat /proc/sys/net/core/somaxconn /etc/site/*") == "2345\nsecond secret"
    eventually(lambda: runtime_classes(site) == ["other"], "the RuntimeClass is replaced", timeout=120)


@long_run
def test_audit_log_is_rotated(site):
    for number in range(5):
        large = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"large-{number}"},
            "data": {"text": "x" * 600_000},
        }
        site.kubectl("create", "-f", "-", stdin=json.dumps(large))

    def sizes():
        return [int(size) for size in site.hosts.sh(MASTER, f"stat -c %s $(dirname {AUDIT_LOG})/*").split()]

    eventually(lambda: len(sizes()) == 3 and max(sizes()) <= 2**20, "the log and two backups remain")


def test_setting_that_breaks_the_first_host_is_rolled_back(site, second):
    flags = {"apiserver": {"request-timeout": "soon"}}
    broken = {**second, "control_plane": {**second["control_plane"], "extra_args": flags}, "kubelet": {"maxPods": 30}}
    worker = "systemctl show -P MainPID kubelet; cat /var/lib/kubelet/config.yaml"
    before = site.hosts.sh(WORKER, worker)

    output = site.provision(broken, code=1)

    assert "n0: the new settings failed and were rolled back" in output
    assert "request-timeout" in output
    assert site.hosts.sh(WORKER, worker) == before
    assert max_pods(site) == ["40", "40"]
    assert "Nothing to do" in site.operator.provision("cluster", site.name, "--no-merge").out


@long_run
def test_settings_that_cannot_change_are_rejected(site, second):
    other_ca = {"certificate": "site-ca.crt", "key": "own-ca.key"}

    assert "data_directories" in site.provision({**second, "data_directories": {}}, code=2)
    assert "cannot change its CA" in site.provision({**second, "control_plane": {"ca": other_ca}}, code=2)


def test_remove_settings(site, bare, registry, issuer):
    site.provision({**bare, "control_plane": {"audit": False}})

    assert "unknown authority" in site.pull(f"{registry[0]}/app:1")
    assert pinned_images(site) == []
    assert site.user_of(token(site, issuer, "other")) is None
    assert audit_levels(site) == set()
    assert "baseline" in site.rejection(*PRIVILEGED)  # the default level, and no namespace is exempt
    assert site.rejection(*UNPRIVILEGED, "--namespace=kube-public") == node_port_rejection(site) == ""
    assert "tolerations" in site.kubectl(*UNPRIVILEGED, "--dry-run=server", "-o", "json")
    assert "snapshot-count" not in site.command_line(MASTER, "etcd")
    assert "sync-frequency" not in site.command_line(WORKER, "kubelet")
    node = site.get("node", "n1")
    assert max_pods(site) == ["110", "110"]
    assert "tier" not in node["metadata"]["labels"]
    assert [taint["key"] for taint in node["spec"]["taints"]] == ["by-hand"]
    left = "cat /proc/sys/net/core/somaxconn; ls -A /etc/site; ls /etc/containerd; systemctl show -P EnvironmentFiles"
    assert site.hosts.sh(WORKER, f"{left} containerd").split() == ["4096", "config.toml"]
    eventually(lambda: not runtime_classes(site), "the RuntimeClass is removed", timeout=120)
