"""Three operators with separate state directories manage one cluster: one creates it, one shares it, one adopts it."""

import asyncio
import base64
import dataclasses
import json
import pathlib
import re
import shutil

import boto3
import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.subnets import choose_subnet
from provisioner.state import ClusterHome
from tests.long_runs import long_run
from tests.machines.conftest import BIN, Done, Operator, run
from tests.machines.other_releases import other_release
from tests.machines.plain_hosts import Hosts
from tests.moto_server import moto_server
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1200)]

TEAM = "team"
URL = "s3://states/clusters"


@dataclasses.dataclass
class Person:
    home: pathlib.Path
    env: dict[str, str]

    def try_provision(self, *arguments: str, **env: str) -> Done:
        own = {"HANSE_HOME": str(self.home), "KUBECONFIG": str(self.home / "merged-kubeconfig")}
        return run([str(BIN / "provision"), *arguments], env={**self.env, **own, **env}, timeout=900)

    def provision(self, *arguments: str) -> str:
        done = self.try_provision(*arguments)
        assert done.code == 0, done.err + done.out
        return done.out

    def try_kubectl(self, *arguments: str, kubeconfig: pathlib.Path | None = None) -> Done:
        path = kubeconfig or self.home / "clusters" / TEAM / "kubeconfig"
        return run([str(BIN / "kubectl"), f"--kubeconfig={path}", *arguments], env={"HOME": str(self.home)})

    def kubectl(self, *arguments: str) -> str:
        done = self.try_kubectl(*arguments)
        assert done.code == 0, done.err
        return done.out

    def secret(self) -> bytes:
        return base64.b64decode(self.kubectl("get", "secret", "old", "-o", "jsonpath={.data.word}"))


@pytest.fixture(scope="module")
def hosts(operator):
    home = ClusterHome(operator.home, "team-hosts")

    def remove():
        asyncio.run(NspawnMachines(home, "10.89.255.0/24").destroy(print))  # uses the journal, not the subnet
        home.remove()

    remove()
    subnet = choose_subnet(("10.96.0.0/16", "10.244.0.0/16", "10.233.0.0/16"))
    spec = local_cluster("team", 1, subnet, str(home.ssh_key))
    try:
        machines = NspawnMachines(home, subnet, share_releases=False)
        asyncio.run(machines.create(spec.hosts, print))
        created = Hosts(spec, machines, home)
        created.await_boot(0)
        yield created
    finally:
        remove()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("team")


@pytest.fixture(scope="module")
def people(operator, folder):
    """Three operators with empty state directories. They share only the download cache."""
    passphrase = folder / "passphrase"
    passphrase.touch(0o600)
    passphrase.write_text("a passphrase for the test\n")
    env = {
        "HANSE_STATE_PASSPHRASE_FILE": str(passphrase),
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    root = operator.home / "team-operators"
    shutil.rmtree(root, ignore_errors=True)
    (operator.home / "cache").mkdir(exist_ok=True)
    found = [Person(root / name, dict(env)) for name in ("first", "second", "third")]
    for person in found:
        person.home.mkdir(parents=True)
        (person.home / "cache").symlink_to(operator.home / "cache")
    yield found
    shutil.rmtree(root)


@pytest.fixture(scope="module")
def inventory(hosts, folder):
    return hosts.write_inventory(folder / "hosts.yaml", more=f"name: {TEAM}")


@pytest.fixture(scope="module")
def creator(people, inventory):
    people[0].provision("cluster", f"--inventory={inventory}", "--accept-new-host-keys")
    people[0].kubectl("create", "secret", "generic", "old", "--from-literal=word=before")
    return people[0]


@pytest.fixture(scope="module")
def adopter(creator, people, inventory):
    """Adopt the cluster with a run that is killed after its first stage and then resumed."""
    person, adopt = people[2], ("adopt", f"--inventory={inventory}", "--accept-new-host-keys")
    killed = person.try_provision(*adopt, PROVISION_FAILPOINT="after adopt/trust=kill")
    assert killed.code == -9, killed.err + killed.out
    assert "partially adopted" in person.try_provision("cluster", f"--inventory={inventory}").err
    person.provision(*adopt)
    return person


def test_personal_credentials_have_only_the_permissions_of_their_group(creator, folder):
    path = folder / "personal"
    path.write_text(creator.provision("kubeconfig", TEAM, "--user=reader", "--group=readers", "--ttl=1h"))

    user = json.loads(creator.try_kubectl("auth", "whoami", "-o", "json", kubeconfig=path).out)["status"]["userInfo"]
    assert (user["username"], user["groups"]) == ("reader", ["readers", "system:authenticated"])
    assert "Forbidden" in creator.try_kubectl("get", "pods", kubeconfig=path).err

    creator.kubectl("create", "clusterrolebinding", "readers", "--clusterrole=view", "--group=readers")
    eventually(lambda: creator.try_kubectl("get", "pods", kubeconfig=path).code == 0, "the binding applies")
    assert "Forbidden" in creator.try_kubectl("get", "secrets", kubeconfig=path).err


def test_colleague_finishes_a_key_rotation_that_was_killed_on_another_machine(creator, people, folder):
    colleague = people[1]
    with moto_server(folder / "moto.log") as endpoint:
        credentials = {"aws_access_key_id": "test", "aws_secret_access_key": "test", "region_name": "us-east-1"}
        boto3.client("s3", endpoint_url=endpoint, **credentials).create_bucket(Bucket="states")
        creator.provision("state", "share", TEAM, URL, f"--s3-endpoint={endpoint}")
        colleague.provision("state", "attach", TEAM, URL, f"--s3-endpoint={endpoint}")
        assert "Nothing to do" in colleague.provision("cluster", TEAM)

        killed = colleague.try_provision("secrets", "rotate-key", TEAM, PROVISION_FAILPOINT="did add/files=kill")
        assert killed.code == -9, killed.err + killed.out
        refused = creator.try_provision("secrets", "rotate-key", TEAM)
        assert "is being changed by another operator" in refused.err
        [lock_id] = re.findall(r"--id (\w+)", refused.err)
        creator.provision("state", "unlock", TEAM, f"--id={lock_id}")

        assert "encrypted with key2" in creator.provision("secrets", "rotate-key", TEAM)
        assert "Keys: key2;" in colleague.provision("secrets", "status", TEAM)
        for person in (creator, colleague):
            person.provision("state", "detach", TEAM)
    assert colleague.secret() == b"before"


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("network: {service_cidr: 10.97.0.0/16}", "network.service_cidr is 10."),
        ("etcd: {snapshots_kept: 3}", "etcd-snapshot.service"),
    ],
)
def test_adopt_rejects_an_inventory_with_other_settings(creator, people, hosts, folder, setting, message):
    other = hosts.write_inventory(folder / "other.yaml", more=f"name: {TEAM}\n{setting}")
    checksums = "find /etc/kubernetes -type f | sort | xargs sha256sum"
    before = hosts.sh(0, checksums)

    done = people[2].try_provision("adopt", f"--inventory={other}", "--accept-new-host-keys")

    assert (done.code, message in done.err) == (2, True), done.err
    assert hosts.sh(0, checksums) == before
    assert not list((people[2].home / "clusters").rglob("*.key"))


def test_adopted_cluster_is_up_to_date_and_rejects_the_lost_state(adopter, creator):
    assert adopter.secret() == b"before"
    assert "Nothing to do" in adopter.provision("cluster", TEAM)

    refused = creator.try_provision("cluster", TEAM)
    assert (refused.code, "provision adopt" in refused.err) == (3, True), refused.err


def test_adopted_cluster_restores_a_snapshot(adopter):
    adopter.provision("etcd", "snapshot", TEAM)
    adopter.kubectl("delete", "secret", "old")

    adopter.provision("etcd", "restore", TEAM)

    assert adopter.secret() == b"before"


def test_adopted_cluster_upgrades(adopter, hosts, folder):
    changes = {"site-packages/cluster/adopted.txt": "upgraded\n"}
    release = other_release(Operator(adopter.home, str(BIN / "kubectl")), folder, "adopted", changes)

    adopter.provision("upgrade", TEAM, f"--to={release}")

    assert hosts.sh(0, "cat /opt/hanse/current/site-packages/cluster/adopted.txt") == "upgraded\n"
    assert adopter.secret() == b"before"


def test_adopted_cluster_rotates_its_cas(adopter):
    ca = adopter.home / "clusters" / TEAM / "pki" / "ca.crt"
    before = ca.read_bytes()

    adopter.provision("certs", "rotate-ca", TEAM)

    assert before not in ca.read_bytes()
    assert adopter.secret() == b"before"
