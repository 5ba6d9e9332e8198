"""`provision cluster` on simulated clouds whose instances are real hosts."""

import contextlib
import copy
import json
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest

from cluster.settings import REGION_LABEL, ZONE_LABEL
from federation.trial import APPLICATION
from tests.clouds.commands import documented
from tests.clouds.model import OPERATOR
from tests.long_runs import LONG, long_run
from tests.machines.conftest import BIN, WEB, Kubectl, Operator, address_of, run
from tests.machines.instances import Instances, booted
from tests.machines.other_releases import other_release
from tests.machines.package_archive import ONLY_THAT_ARCHIVE, security_update
from tests.machines.simulated_clouds import (
    REGION,
    Aws,
    Hetzner,
    aws as aws,
    cloud as cloud,
    doing,
    hetzner as hetzner,
    instances_of,
    left,
    options,
    person as person,
)
from tests.machines.writes import writing
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2700)
NAME = "clouded"
OTHER = {"site-packages/cluster/other.txt": "other\n"}
SHUTDOWN = "node.cloudprovider.kubernetes.io/shutdown"


@contextlib.contextmanager
def one_instance(person: Operator, cloud: Aws | Hetzner, *more: str):
    """Create a cluster. Yield its machines and a function that runs commands. Check that `destroy` leaves nothing."""
    before = cloud.left()
    hosts = instances_of(person, NAME, cloud)
    must = doing(person, hosts)
    with booted(hosts):
        machines = ["--nodes=1", *cloud.options, cloud.substituted, *options(hosts)]
        must("cluster", NAME, *machines, *more)
        yield hosts, must
        must("destroy", NAME, "--purge")
        assert cloud.left() == before


def node_names(person: Operator, cloud: Aws | Hetzner) -> set[str]:
    """Return the Node names, checking that each has a running instance."""
    listed = nodes(person)
    assert {node["spec"]["providerID"].rpartition("/")[2] for node in listed} == cloud.running()
    return {node["metadata"]["name"] for node in listed}


@pytest.mark.parametrize("cloud", ["aws"], indirect=True)
def test_the_only_master_of_a_cloud_cluster_is_replaced(person: Operator, cloud: Aws | Hetzner) -> None:
    with one_instance(person, cloud, "--control-role=none") as (_, must):
        must("nodes", "replace", NAME, f"{NAME}-1")

        assert node_names(person, cloud) == {f"{NAME}-2"}


@pytest.mark.parametrize("cloud", ["hetzner"], indirect=True)
def test_a_lost_cloud_cluster_is_restored_on_a_new_instance(person: Operator, cloud: Aws | Hetzner) -> None:
    with one_instance(person, cloud) as (hosts, must):
        expose_web(person)
        must("etcd", "snapshot", NAME)
        url = web_url(person, hosts)
        eventually(lambda: answers(url), "an answer through the Service's load balancer", timeout=180)
        cloud.lose_all()
        eventually(hosts.are_off, "the instances have no power", timeout=120)

        must("etcd", "restore", NAME, "--on-new-hosts")

        assert node_names(person, cloud) == {f"{NAME}-1"}
        if LONG:
            eventually(lambda: answers(url), "the load balancer reaches the new instance", timeout=300)


def kubectl_of(person: Operator):
    return Kubectl(person.home / "clusters" / NAME / "kubeconfig").kubectl


def expose_web(person: Operator) -> None:
    kubectl_of(person)("create", "deployment", "web", f"--image={WEB}")
    kubectl_of(person)("expose", "deployment", "web", "--port=80", "--type=LoadBalancer")


def web_url(person: Operator, hosts: Instances) -> str:
    """Wait for the Service's load balancer. One that has only a name listens at the router's address."""

    def ingress() -> str:
        return kubectl_of(person)("get", "service", "web", "-o", "jsonpath={.status.loadBalancer.ingress[0]}").strip()

    eventually(ingress, "a load balancer", timeout=120)
    return f"http://{json.loads(ingress()).get('ip', hosts.router)}"


@long_run
def test_load_balancers_and_firewalls_carry_traffic_and_a_dead_master_is_taken_out(person, cloud, monkeypatch):
    before, hosts, is_aws = cloud.left(), instances_of(person, NAME, cloud), isinstance(cloud, Aws)
    must, kubectl, kubeconfig = doing(person, hosts), kubectl_of(person), person.home / "clusters" / NAME / "kubeconfig"
    admins = f"{OPERATOR}/32" if is_aws else "0.0.0.0/0"  # on Hetzner, only an open API has a load balancer
    count = 4 if is_aws else 3  # only AWS separates workers from etcd
    cloud.be_strict(monkeypatch)
    with booted(hosts):
        must(
            "cluster", NAME, f"--nodes={count}", "--masters=3", "--etcd=3", *cloud.options,
            f"--network={hosts.network}", f"--admin-cidr={admins}",
        )  # fmt: skip
        api = urlsplit(kubectl("config", "view", "--minify", "-o", "jsonpath={.clusters[0].cluster.server}")).hostname
        masters, last = [address_of(node) for node in nodes(person)[:3]], address_of(nodes(person)[-1])

        def wait_for_targets(addresses: list[str]) -> None:
            ready = dict.fromkeys(addresses, 200)
            eventually(lambda: hosts.proxies.healthy(api, 6443) == ready, f"only {addresses} are healthy", timeout=120)

        wait_for_targets(masters)
        assert hosts.connects(last, masters[0], 10250)
        assert hosts.connects(last, masters[0], 2379) != is_aws

        expose_web(person)
        url = web_url(person, hosts)
        eventually(lambda: all(answers(url) for _ in range(8)), "each node forwards to the Pod", timeout=180)

        # As a cloud controller manager does that knows only host names.
        for node in nodes(person):
            name = node["metadata"]["name"]
            patch = json.dumps({"status": {"addresses": [{"type": "Hostname", "address": name}]}})
            kubectl("patch", "node", name, "--subresource=status", "--type=merge", "-p", patch)
            assert all(answers(url) for _ in range(4))
        eventually(
            lambda: json.dumps(nodes(person)).count('"InternalIP"') == count, "the addresses are back", timeout=120
        )

        with writing(kubeconfig, rate=2) as writes:
            hosts.cut(name for name, instance in cloud.look().items() if instance.address == masters[0])
            wait_for_targets(masters[1:])
            written = len(writes.acknowledged)
            eventually(lambda: len(writes.acknowledged) > written + 5, "writes continue", timeout=120)
            for number in range(6):  # each has a new connection, and the targets take turns
                kubectl("create", "configmap", f"after-{number}")
        print(writes)
        assert writes.lost == []

        must("destroy", NAME, "--purge")
    assert cloud.left() == before


SETTINGS = """
registries: {registry.test: {mirrors: ["https://mirror.test"], credentials: login}}
control_plane: {oidc: {issuer_url: "https://127.0.0.1:1", client_id: hanse}}
hooks: {before_provision: [hook.yml], after_provision: [hook.yml]}
hardening: cis
"""
HOOK = """
- hosts: all
  gather_facts: false
  tasks:
    - ansible.builtin.raw: echo {{ hanse_hook }} $(systemctl is-active kubelet) >> /root/hooks
"""
IN_EFFECT = """
set -ex
test "$(head -2 /root/hooks | xargs)" = "before_provision inactive after_provision active"
grep -rq mirror.test /etc/containerd
grep -rq sesame /etc/containerd
grep -qa -e --oidc-client-id=hanse /proc/$(systemctl show -P MainPID kube-apiserver)/cmdline
grep -qa EventRateLimit /proc/$(systemctl show -P MainPID kube-apiserver)/cmdline
grep -q 'seccompDefault: true' /var/lib/kubelet/config.yaml
"""


@pytest.fixture
def inventory(tmp_path):
    for name, text in {"settings.yaml": SETTINGS, "hook.yml": HOOK, "login": "user:sesame"}.items():
        (tmp_path / name).write_text(text)
    return tmp_path / "settings.yaml"


def assert_settings_in_effect(person, tmp_path):
    on_instance(person, address_of(nodes(person)[0]), IN_EFFECT)
    (printed := tmp_path / "printed.yaml").write_text(person.provision("inventory", NAME).out)
    done = person.provision("cluster", NAME, f"--inventory={printed}", "--dry-run")
    assert "Nothing to do" in done.out, done.err + done.out


@long_run
def test_the_inventory_of_a_cloud_cluster_configures_local_machines(person, inventory, tmp_path):
    try:
        done = person.provision("cluster", NAME, "--nodes=1", f"--inventory={inventory}", "--no-merge", timeout=1200)
        assert done.code == 0, done.err
        assert_settings_in_effect(person, tmp_path)
    finally:
        person.provision("destroy", NAME, "--purge")


@long_run
def test_documented_command_creates_a_public_cluster_at_first(
    person: Operator, cloud: Aws | Hetzner, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the network differs from the manual. Public addresses are on loopback, and are forwarded to the hosts."""
    before = cloud.left()
    hosts = instances_of(person, "prod", cloud)
    must = doing(person, hosts)
    cloud.be_strict(monkeypatch)
    _, command = documented(cloud.page)

    with booted(hosts):
        must(*command, f"--network={hosts.network}")
        assert len(cloud.running()) == 5
        must("status", "prod")
        assert "Nothing to do" in must(*command, "--dry-run").out
        must("destroy", "prod", "--purge")
    assert cloud.left() == before


@long_run
def test_cloud_cluster_lifecycle(person, cloud, inventory, tmp_path):
    """`tests/integration/test_clouds.py` and `test_hetzner.py` cover the API calls without real hosts."""
    with one_instance(person, cloud, f"--inventory={inventory}") as (hosts, must):
        assert_settings_in_effect(person, tmp_path)

        must("nodes", "add", NAME)
        assert node_names(person, cloud) == {f"{NAME}-1", f"{NAME}-2"}
        must("verify", NAME)

        digest = other_release(person, tmp_path, "clouded", OTHER)
        must("upgrade", NAME, "--to", digest)
        reported = json.loads(must("status", NAME, "--json").out.splitlines()[-1])
        assert {host["release"] for host in reported["hosts"]} == {digest}

        for node in nodes(person):
            has_update = node["metadata"]["name"] == f"{NAME}-2"
            on_instance(person, address_of(node), security_update() if has_update else ONLY_THAT_ARCHIVE)
        booted_before = boots(person)
        must("os-update", NAME)
        after = boots(person)
        assert {name for name, boot in after.items() if booted_before[name] != boot} == {f"{NAME}-2"}

        must("nodes", "replace", NAME, f"{NAME}-1")
        assert node_names(person, cloud) == {f"{NAME}-2", f"{NAME}-3"}

        must("etcd", "snapshot", NAME)
        cloud.lose_all()
        eventually(hosts.are_off, "the instances have no power", timeout=120)
        must("etcd", "restore", NAME, "--on-new-hosts")
        assert node_names(person, cloud) == {f"{NAME}-2", f"{NAME}-3"}


@long_run
def test_three_zone_cluster_survives_a_zone_outage_and_tracks_its_instances(person: Operator, aws: str) -> None:
    """The masters call the simulation, and its load balancers forward to the hosts."""
    ec2, account = boto3.client("ec2"), Aws()
    hosts = instances_of(person, NAME, account)
    must = doing(person, hosts)

    kubectl = kubectl_of(person)

    def found() -> dict[str, Any]:
        return {node["metadata"]["name"]: node for node in nodes(person)}

    def instance(number: int) -> str:
        return str(found()[f"{NAME}-{number}"]["spec"]["providerID"].rpartition("/")[2])

    def rules() -> list[Any]:
        """Return the rules that controllers opened to the Internet."""
        requested = [{"Name": f"tag:kubernetes.io/cluster/{NAME}", "Values": ["owned"]}]
        return [rule for group in ec2.describe_security_groups(Filters=requested)["SecurityGroups"]
                for rule in group["IpPermissions"]]  # fmt: skip

    def web_runs_on() -> set[str]:
        pods = json.loads(kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
        return {pod["spec"].get("nodeName", "") for pod in pods if not pod["metadata"].get("deletionTimestamp")}

    with booted(hosts):
        arguments = ["--nodes=5", "--spot-workers", *Aws.options, *options(hosts)]
        reported = must("cluster", NAME, *arguments, "--dry-run").out
        assert "USD per month" in reported
        assert not account.look()
        must("cluster", NAME, *arguments)
        assert f"server: https://{hosts.router}:" in kubectl("config", "view", "--minify"), "the load balancer"
        must("verify", NAME)

        zones = {entry["InstanceId"]: entry["Placement"]["AvailabilityZone"] for group in
                 ec2.describe_instances()["Reservations"] for entry in group["Instances"]}  # fmt: skip
        for name, node in found().items():
            zone, id_ = node["spec"]["providerID"].removeprefix("aws:///").split("/")
            labels = node["metadata"]["labels"]
            assert (zone, labels[ZONE_LABEL], labels[REGION_LABEL]) == (zones[id_], zones[id_], REGION), name

        kubectl("create", "deployment", "web", f"--image={WEB}", "--replicas=2")
        kubectl("expose", "deployment", "web", "--port=80", "--type=LoadBalancer")
        where = "jsonpath={.status.loadBalancer.ingress[0].hostname}"
        eventually(lambda: kubectl("get", "service", "web", "-o", where), "a load balancer", timeout=60)
        eventually(lambda: answers(f"http://{hosts.router}"), "an answer through it", timeout=60)
        assert rules()
        kubectl("delete", "service", "web")
        assert not rules()

        lost = {name for name, zone in zones.items() if zone == f"{REGION}a"}
        dark = {name for name, node in found().items() if node["spec"]["providerID"].rpartition("/")[2] in lost}
        assert dark == {f"{NAME}-1", f"{NAME}-4"}
        with writing(person.home / "clusters" / NAME / "kubeconfig", rate=5) as writes:
            hosts.cut(lost)
            eventually(lambda: dark.isdisjoint(hosts.have_power()), "the zone has no power", timeout=60)
            since = time.monotonic()
            eventually(lambda: writes.since(5) and time.monotonic() - since > 15, "writes continue", timeout=60)

            ec2.terminate_instances(InstanceIds=sorted(lost))
            eventually(lambda: dark.isdisjoint(found()), "their Nodes are gone", timeout=120)
            must("nodes", "replace", NAME, *sorted(dark), "--dead")
        print(writes)
        assert (writes.lost, writes.since(30)) == ([], True)
        masters = {name: node for name, node in found().items()
                   if "node-role.kubernetes.io/control-plane" in node["metadata"]["labels"]}  # fmt: skip
        assert {node["metadata"]["labels"][ZONE_LABEL][-1] for node in masters.values()} == {"a", "b", "c"}

        # One worker is reclaimed and the other is stopped; the same command restores both.
        taken = instance(5)
        ec2.create_tags(Resources=[taken], Tags=[{"Key": "simulation/taken-back", "Value": "yes"}])
        eventually(lambda: f"{NAME}-5" not in web_runs_on(), "no Pod stays there", timeout=60)
        assert found()[f"{NAME}-5"]["spec"]["unschedulable"]
        ec2.terminate_instances(InstanceIds=[taken])
        eventually(lambda: f"{NAME}-5" not in found(), "its Node is gone", timeout=120)

        def is_marked() -> bool:
            return SHUTDOWN in {taint["key"] for taint in found()[f"{NAME}-7"]["spec"].get("taints", ())}

        ec2.stop_instances(InstanceIds=[instance(7)])
        eventually(is_marked, "its Node says that it is stopped", timeout=120)
        must("cluster", NAME)
        assert found().keys() == {f"{NAME}-{number}" for number in (2, 3, 5, 6, 7)}
        eventually(lambda: not is_marked(), "it is as before", timeout=120)
        kubectl("rollout", "status", "deployment/web", "--timeout=120s")

        owned = [{"Key": f"kubernetes.io/cluster/{NAME}", "Value": "owned"}]
        disk = ec2.create_volume(
            AvailabilityZone=f"{REGION}a", Size=1, TagSpecifications=[{"ResourceType": "volume", "Tags": owned}]
        )["VolumeId"]
        kubectl("expose", "deployment", "web", "--port=80", "--type=LoadBalancer")
        eventually(lambda: kubectl("get", "service", "web", "-o", where), "a load balancer", timeout=60)
        secrets = [line for path in person.home.glob(f"clusters/{NAME}/**/*ed25519*") if path.suffix != ".pub"
                   for line in path.read_text().splitlines()[1:-1]]  # fmt: skip
        assert secrets
        for file in person.home.glob(f"clusters/{NAME}/*"):
            assert not file.is_file() or not [secret for secret in secrets if secret.encode() in file.read_bytes()], (
                file
            )

        done = must("destroy", NAME, "--purge")
        assert f"volume {disk} is kept: 1 GiB" in done.err + done.out
        assert left(REGION) == ([], [disk])
        assert not boto3.client("elbv2").describe_load_balancers()["LoadBalancers"]


@long_run
def test_three_location_hetzner_cluster_survives_a_location_outage(person: Operator, hetzner: Hetzner) -> None:
    """An unrelated cluster in the same project is left unchanged."""
    project = hetzner.project
    foreign = {"name": "hanse-theirs-network", "ip_range": "10.1.0.0/16", "labels": {"hanse/cluster-id": "theirs"}}
    project.create("networks", foreign)
    before = copy.deepcopy(project.things)
    hosts = instances_of(person, NAME, hetzner)
    must = doing(person, hosts)
    with booted(hosts):
        must("cluster", NAME, "--nodes=5", *hetzner.options, *options(hosts))
        must("verify", NAME)
        with project.lock:
            existing = {str(number): server for number, server in project.of("servers").items()}
        lost = {number for number, server in existing.items() if server["location"]["name"] == "a1"}
        dark = {existing[number]["name"] for number in lost}
        assert dark == {f"{NAME}-1", f"{NAME}-4"}
        with writing(person.home / "clusters" / NAME / "kubeconfig", rate=5) as writes:
            hosts.cut(lost)
            eventually(lambda: dark.isdisjoint(hosts.have_power()), "the location has no power", timeout=60)
            since = time.monotonic()
            eventually(lambda: writes.since(5) and time.monotonic() - since > 15, "writes continue", timeout=60)
            must("nodes", "replace", NAME, *sorted(dark), "--dead")
        print(writes)
        assert (writes.lost, writes.since(30)) == ([], True)
        assert len(nodes(person)) == 5
        must("verify", NAME)
        must("destroy", NAME, "--purge")
    assert {kind: resources for kind, resources in project.things.items() if resources} == before


def answers(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=5) as response:
            return bool(response.status == 200)
    except OSError:
        return False


@long_run
@pytest.mark.usefixtures("aws")
def test_a_federation_in_a_cloud_has_members_in_two_regions(person: Operator) -> None:
    """Uses one host each, because only joining them is under test."""
    regions = {"fed": REGION, "east": "eu-west-1", "west": "us-east-1"}
    folders = {"fed": "federation-hosts", "east": "clusters", "west": "clusters"}
    sites = {name: instances_of(person, name, Aws(region), folder=folders[name]) for name, region in regions.items()}

    def command(name: str) -> list[str]:
        where = ["--nodes=1", f"--region={regions[name]}", *Aws.options, *options(sites[name])]
        if name == "fed":
            return [str(BIN / "federate"), "init", name, "--dns-zone=fed.example.com", *where]
        admitted = [f"--admin-cidr={sites[name].router}/32", f"--admin-cidr={sites['fed'].network}"]
        return [str(BIN / "provision"), "cluster", name, "--no-merge", "--control-role=none", *where, *admitted]

    def must(*argv: str, stdin: str = "") -> str:
        done = run(list(argv), env=person.env, timeout=900, stdin=stdin)
        assert done.code == 0, f"{done.err}\n{done.out}\n{[hosts_.failures for hosts_ in sites.values()]}"
        return done.out

    with contextlib.ExitStack() as stack:
        for site in sites.values():
            stack.enter_context(booted(site))
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda name: must(*command(name)), sites))
        for name in ("east", "west"):
            config = person.home / "clusters" / name / "kubeconfig"
            must(str(BIN / "federate"), "join", name, f"--kubeconfig={config}", "--federation=fed")
        kubectl = [person.kubectl_binary, f"--kubeconfig={person.home / 'federations' / 'fed' / 'kubeconfig'}"]
        must(*kubectl, "apply", "--server-side", "-f", "-", stdin="\n---\n".join(map(json.dumps, APPLICATION)))

        def places() -> set[str]:
            pods = json.loads(must(*kubectl, "get", "pods", "-l", "app=web", "-o", "json"))["items"]
            return {pod["metadata"]["labels"]["federation.hanse.io/cluster"] for pod in pods}

        eventually(lambda: places() == {"east", "west"}, "Pods in both regions", timeout=120)

        must(str(BIN / "federate"), "destroy", "fed")
        for name in ("east", "west"):
            must(str(BIN / "provision"), "destroy", name, "--purge")
        assert {region: left(region) for region in regions.values()} == dict.fromkeys(regions.values(), ([], []))


def nodes(person: Operator) -> list[Any]:
    kubeconfig = person.home / "clusters" / NAME / "kubeconfig"
    reported = run([person.kubectl_binary, f"--kubeconfig={kubeconfig}", "get", "nodes", "-o", "json"])
    return list(json.loads(reported.out)["items"])


def boots(person: Operator) -> dict[str, str]:
    return {node["metadata"]["name"]: node["status"]["nodeInfo"]["bootID"] for node in nodes(person)}


def on_instance(person: Operator, address: str, script: str) -> None:
    home = person.home / "clusters" / NAME
    ssh = ["ssh", "-i", str(home / "ssh" / "id_ed25519"), f"-oUserKnownHostsFile={home / 'known_hosts'}"]
    subprocess.run([*ssh, f"root@{address}", "sh", "-s"], input=script.encode(), check=True, timeout=60)
