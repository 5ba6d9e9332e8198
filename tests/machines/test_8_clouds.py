"""`provision cluster` on simulated clouds whose instances are real hosts."""

import contextlib
import copy
import dataclasses
import ipaddress
import json
import os
import pathlib
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest

from cluster.settings import REGION_LABEL, ZONE_LABEL
from federation.trial import APPLICATION
from provisioner.machines.subnets import choose_subnet
from tests.clouds.commands import documented
from tests.hetzner_server import SCARCE as SCARCE_AT_HETZNER, Project, hetzner_server
from tests.long_runs import long_run
from tests.machines.balancers import balanced, forwarded, of_aws, of_hetzner
from tests.machines.conftest import BIN, WEB, Done, Operator, address_of, run
from tests.machines.instances import Instances, Look, at_aws, at_hetzner, booted
from tests.machines.other_releases import other_release
from tests.machines.test_8_os_update import ARCHIVE, ONLY_THAT_ARCHIVE
from tests.machines.writes import writing
from tests.moto_server import moto_server, simulate
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2700)
NAME = "clouded"
REGION = "eu-central-1"
OTHER = {"site-packages/cluster/other.txt": "other\n"}
IMAGE = "ami-1ecc1e67"  # an image that moto has
SCARCE_AT_AWS = "x1e.xlarge"  # a type for which the simulation has no capacity
SHUTDOWN = "node.cloudprovider.kubernetes.io/shutdown"


@pytest.fixture
def person(operator: Operator) -> Operator:
    """An operator with empty cloud accounts."""
    home = operator.home.with_name(f"{operator.home.name}-cloud")
    shutil.rmtree(home, ignore_errors=True)  # left by an interrupted run, whose simulated account no longer exists
    home.mkdir()
    (home / "cache").symlink_to(operator.home / "cache")
    return dataclasses.replace(operator, home=home)


class Aws:
    options = ("--provider=aws", f"--image={IMAGE}")
    substituted = f"--instance-type={SCARCE_AT_AWS},t3.medium"
    """An unavailable instance type, followed by a fallback."""

    page, listening = "aws", staticmethod(of_aws)

    def __init__(self) -> None:
        self.look, self._ec2 = at_aws(), boto3.client("ec2")

    def be_strict(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Subject commands to the operator's policy. This process has already loaded its credentials."""
        simulate(os.environ["AWS_ENDPOINT_URL"], pending_looks=10)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "operator")

    def public_addresses(self) -> dict[str, str]:
        private = {name: one.address for name, one in self.look().items()}
        listed = self._ec2.describe_addresses()["Addresses"]
        return {one["PublicIp"]: private[one["InstanceId"]] for one in listed if one.get("InstanceId") in private}

    def running(self) -> set[str]:
        """Return the IDs of the running instances."""
        return {name for name, one in self.look().items() if one.has_power}

    def lose_all(self) -> None:
        boto3.client("ec2").terminate_instances(InstanceIds=sorted(self.running()))

    def left(self) -> Any:
        """Return the resources that remain in the account."""
        return left(REGION)


class Hetzner:
    options = ("--provider=hetzner",)
    substituted = f"--instance-type={SCARCE_AT_HETZNER},cx-small"

    def __init__(self, project: Project) -> None:
        self.project, self.look = project, at_hetzner(project)
        self.page, self.listening = "hetzner", of_hetzner(project)

    def be_strict(self, _monkeypatch: pytest.MonkeyPatch) -> None:
        self.project.is_slow, self.project.addresses = True, ipaddress.ip_network("127.77.0.0/24").hosts()

    def public_addresses(self) -> dict[str, str]:
        with self.project.lock:
            servers = self.project.of("servers").values()
            return {one["public_net"]["ipv4"]["ip"]: part["ip"] for one in servers for part in one["private_net"]}

    def running(self) -> set[str]:
        return {name for name, one in self.look().items() if one.has_power}

    def lose_all(self) -> None:
        with self.project.lock:
            self.project.of("servers").clear()

    def left(self) -> Any:
        return self.project.made()


@pytest.fixture
def aws(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Run the AWS simulation and yield its URL."""
    with moto_server(tmp_path / "log") as url:
        given = {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up"}
        for name, value in (given | {"AWS_EC2_METADATA_DISABLED": "true", "AWS_DEFAULT_REGION": REGION}).items():
            monkeypatch.setenv(name, value)
        yield url


@pytest.fixture
def hetzner(monkeypatch: pytest.MonkeyPatch) -> Iterator[Hetzner]:
    with hetzner_server() as (endpoint, project):
        monkeypatch.setenv("HCLOUD_ENDPOINT", endpoint)
        monkeypatch.setenv("HCLOUD_TOKEN", "made-up")
        yield Hetzner(project)


@pytest.fixture(params=["aws", "hetzner"])
def cloud(request: pytest.FixtureRequest) -> Aws | Hetzner:
    existing = request.getfixturevalue(request.param)
    return existing if isinstance(existing, Hetzner) else Aws()


def instances_of(person: Operator, name: str, check: Look, *, folder: str = "clusters", asked: str = "") -> Instances:
    """Return the machines of one cluster or federation."""
    network = choose_subnet(("10.96.0.0/16", "10.244.0.0/16"))
    key = person.home / folder / name / "ssh" / "id_ed25519"
    cache = person.home.resolve() / "cache"
    return Instances(person.home / f"instances-{os.getpid()}-{name}", cache, network, key, check, asked=asked)


def options(hosts: Instances) -> list[str]:
    return ["--ssh-via=private", f"--network={hosts.network}"]


def doing(person: Operator, hosts: Instances) -> Callable[..., Done]:
    """Return a function that runs a command and asserts that it succeeds."""

    def must(*words: str) -> Done:
        done = person.provision(*words, timeout=1200)
        assert done.code == 0, f"{done.err}\n{done.out}\n{hosts.failures}"
        print(f"{' '.join(words[:2])}: {done.seconds:.0f} s")
        return done

    return must


@long_run
def test_documented_command_creates_a_public_cluster_at_first(
    person: Operator, cloud: Aws | Hetzner, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the network differs from the manual. Public addresses are on loopback, and are forwarded to the hosts."""
    before, url = cloud.left(), os.environ["AWS_ENDPOINT_URL"] if isinstance(cloud, Aws) else ""
    hosts = instances_of(person, "prod", cloud.look, asked=url)
    must, router = doing(person, hosts), str(ipaddress.ip_network(hosts.network)[1])
    cloud.be_strict(monkeypatch)
    _, command = documented(cloud.page)

    with booted(hosts), balanced(router, cloud.listening), forwarded(cloud.public_addresses):
        must(*command, f"--network={hosts.network}")
        assert len(cloud.running()) == 5
        must("status", "prod")
        assert "Nothing to do" in must(*command, "--dry-run").out
        must("destroy", "prod", "--purge")
    assert cloud.left() == before


@long_run
def test_cloud_cluster_lifecycle(person: Operator, cloud: Aws | Hetzner, tmp_path: pathlib.Path) -> None:
    """`tests/integration/test_clouds.py` and `test_hetzner.py` cover the API calls without real hosts."""
    before = cloud.left()
    hosts = instances_of(person, NAME, cloud.look)
    must = doing(person, hosts)

    def identities() -> set[str]:
        """Return the Node names, checking that each has a running instance."""
        found = nodes(person)
        assert {node["spec"]["providerID"].rpartition("/")[2] for node in found} == cloud.running()
        return {node["metadata"]["name"] for node in found}

    with booted(hosts):
        # The hosts cannot reach the simulation.
        must("cluster", NAME, "--nodes=1", *cloud.options, cloud.substituted, *options(hosts), "--control-role=none")
        must("nodes", "add", NAME)
        assert identities() == {f"{NAME}-1", f"{NAME}-2"}
        must("verify", NAME)

        digest = other_release(person, tmp_path, "clouded", OTHER)
        must("upgrade", NAME, "--to", digest)
        reported = json.loads(must("status", NAME, "--json").out.splitlines()[-1])
        assert {host["release"] for host in reported["hosts"]} == {digest}

        for node in nodes(person):
            newer = ARCHIVE if node["metadata"]["name"] == f"{NAME}-2" else ""
            on_instance(person, address_of(node), newer + ONLY_THAT_ARCHIVE)
        booted_before = boots(person)
        must("os-update", NAME)
        after = boots(person)
        assert {name for name, boot in after.items() if booted_before[name] != boot} == {f"{NAME}-2"}

        must("nodes", "replace", NAME, f"{NAME}-1")
        assert identities() == {f"{NAME}-2", f"{NAME}-3"}

        must("etcd", "snapshot", NAME)
        cloud.lose_all()
        eventually(hosts.are_off, "the instances have no power", timeout=120)
        must("etcd", "restore-on-new-hosts", NAME)
        assert identities() == {f"{NAME}-2", f"{NAME}-3"}

        must("destroy", NAME, "--purge")
        assert cloud.left() == before


@long_run
def test_three_zone_cluster_survives_a_zone_outage_and_tracks_its_instances(person: Operator, aws: str) -> None:
    """The masters call the simulation, and its load balancers forward to the hosts."""
    ec2, check = boto3.client("ec2"), at_aws()
    hosts = instances_of(person, NAME, check, asked=aws)
    router = str(ipaddress.ip_network(hosts.network)[1])
    must = doing(person, hosts)

    def kubectl(*words: str) -> str:
        done = run([person.kubectl_binary, f"--kubeconfig={person.home / 'clusters' / NAME / 'kubeconfig'}", *words])
        assert done.code == 0, done.err
        return done.out

    def found() -> dict[str, Any]:
        return {node["metadata"]["name"]: node for node in nodes(person)}

    def instance(number: int) -> str:
        return str(found()[f"{NAME}-{number}"]["spec"]["providerID"].rpartition("/")[2])

    def rules() -> list[Any]:
        """Return the rules that controllers opened to the Internet."""
        requested = [{"Name": f"tag:kubernetes.io/cluster/{NAME}", "Values": ["owned"]}]
        return [rule for one in ec2.describe_security_groups(Filters=requested)["SecurityGroups"]
                for rule in one["IpPermissions"]]  # fmt: skip

    def web_runs_on() -> set[str]:
        pods = json.loads(kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
        return {pod["spec"].get("nodeName", "") for pod in pods if not pod["metadata"].get("deletionTimestamp")}

    with booted(hosts), balanced(router):
        wanted = ["--nodes=5", "--spot-workers", *Aws.options, *options(hosts)]
        reported = must("cluster", NAME, *wanted, "--dry-run").out
        assert "USD per month" in reported
        assert not check()
        must("cluster", NAME, *wanted)
        must("verify", NAME)

        zones = {one["InstanceId"]: one["Placement"]["AvailabilityZone"] for group in
                 ec2.describe_instances()["Reservations"] for one in group["Instances"]}  # fmt: skip
        for name, node in found().items():
            zone, id_ = node["spec"]["providerID"].removeprefix("aws:///").split("/")
            labels = node["metadata"]["labels"]
            assert (zone, labels[ZONE_LABEL], labels[REGION_LABEL]) == (zones[id_], zones[id_], REGION), name

        kubectl("create", "deployment", "web", f"--image={WEB}", "--replicas=2")
        kubectl("expose", "deployment", "web", "--port=80", "--type=LoadBalancer")
        where = "jsonpath={.status.loadBalancer.ingress[0].hostname}"
        eventually(lambda: kubectl("get", "service", "web", "-o", where), "a load balancer", timeout=60)
        eventually(lambda: answers(f"http://{router}"), "an answer through it", timeout=60)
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
            assert not file.is_file() or not [one for one in secrets if one.encode() in file.read_bytes()], file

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
    hosts = instances_of(person, NAME, hetzner.look)
    must = doing(person, hosts)
    with booted(hosts), balanced(str(ipaddress.ip_network(hosts.network)[1]), of_hetzner(project)):
        must("cluster", NAME, "--nodes=5", *hetzner.options, *options(hosts))
        must("verify", NAME)
        with project.lock:
            existing = {str(number): one for number, one in project.of("servers").items()}
        lost = {number for number, one in existing.items() if one["location"]["name"] == "a1"}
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
    assert {kind: found for kind, found in project.things.items() if found} == before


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
    sites = {name: instances_of(person, name, at_aws(region), folder=folders[name]) for name, region in regions.items()}

    def command(name: str) -> list[str]:
        where = ["--nodes=1", f"--region={regions[name]}", *Aws.options, *options(sites[name])]
        if name == "fed":
            return [str(BIN / "federate"), "init", name, "--dns-zone=fed.example.com", *where]
        return [str(BIN / "provision"), "cluster", name, "--no-merge", "--control-role=none", *where]

    def must(*argv: str, stdin: str = "") -> str:
        done = run(list(argv), env=person.env, timeout=900, stdin=stdin)
        assert done.code == 0, f"{done.err}\n{done.out}\n{[one.failures for one in sites.values()]}"
        return done.out

    with contextlib.ExitStack() as stack:
        for one in sites.values():
            stack.enter_context(booted(one))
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


def left(region: str) -> tuple[list[str], list[str]]:
    """Return the networks and disks that remain in a region."""
    ec2 = boto3.client("ec2", region_name=region)
    vpcs = ec2.describe_vpcs(Filters=[{"Name": "is-default", "Values": ["false"]}])["Vpcs"]
    return [one["VpcId"] for one in vpcs], [one["VolumeId"] for one in ec2.describe_volumes()["Volumes"]]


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
