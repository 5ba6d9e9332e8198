"""Backups, fencing and separate keys with Garage and SeaweedFS, set up as the manual describes."""

import asyncio
import contextlib
import re
import secrets
from string import Template

import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner

from cluster.api.resources import SECRETS
from cluster.clock import utc_now
from cluster.data.backups.backup import BackupRequest
from cluster.data.copies.restic.process import NO_REPOSITORY
from cluster.data.errors import BackupError
from cluster.data.leases import trial
from cluster.data.leases.witness import REVOCATION, TermObjects
from cluster.data.repositories.bucket import BucketError
from cluster.data.repositories.repository import KEY_ID, PASSWORD, SECRET_KEY, Repository
from cluster.snapshots.s3 import S3Access, new_client
from federation.applications.command.keys.choice import bucket_at
from inventory.model import OffsiteSettings
from provisioner.cli.backup.commands import backup
from provisioner.cli.backup.schedule_objects import apply_schedule
from provisioner.cli.backup.shared_keys import require_own_keys
from tests.docs.guides import guide
from tests.s3_server import GARAGE_KEYS, garage, garage_command, seaweedfs, weed_shell
from tests.soak.bucket_commands import Commands, federation_of
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(400)


class Server:
    def __init__(self, name, folder, endpoint):
        self.name, self.folder, self.endpoint = name, folder, endpoint

    def url(self, bucket):
        return f"s3:{self.endpoint}/{bucket}"

    def create(self, bucket):
        """Return the key for a new bucket."""
        [block] = guide("bucket-keys")[self.name]
        lines = block.replace("shop", bucket).splitlines()
        if self.name == "Garage":
            output = "".join(garage_command(self.folder, line.removeprefix("garage ")) for line in lines)
            key = {
                KEY_ID: re.search(r"Key ID: +(\w+)", output)[1],
                SECRET_KEY: re.search(r"Secret key: +(\w+)", output)[1],
            }
        else:
            key = {KEY_ID: secrets.token_hex(10), SECRET_KEY: secrets.token_hex(20)}
            weed_shell(self.folder, *(Template(line).substitute(key) for line in lines if line.startswith("s3.")))
        self.wait_for(key, bucket)
        return key

    def share(self, bucket, user, key):
        """Let the key of `user` reach this bucket too."""
        if self.name == "Garage":
            garage_command(self.folder, f"bucket allow --read --write --key {key[KEY_ID]} {bucket}")
        else:
            weed_shell(self.folder, f"s3.configure -user {user} -buckets {bucket} -actions Read,Write,List -apply")
        self.wait_for(key, bucket)

    def client(self, key):
        region = "garage" if self.name == "Garage" else "us-east-1"
        access = S3Access(region=region, access_key_id=key[KEY_ID], secret_access_key=key[SECRET_KEY])
        return contextlib.closing(new_client(self.endpoint, access))

    def wait_for(self, key, bucket):
        def lists():
            with self.client(key) as s3, contextlib.suppress(ClientError):
                return s3.list_objects_v2(Bucket=bucket)

        eventually(lists, f"the key reaches {bucket}")


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Garage has its usual region, which no client is told."""
    one, other = tmp_path_factory.mktemp("garage"), tmp_path_factory.mktemp("seaweedfs")
    with garage(one) as first, seaweedfs(other, "127.0.0.1") as second:
        yield {"Garage": Server("Garage", one, first), "SeaweedFS": Server("SeaweedFS", other, second)}


@pytest.fixture(scope="module")
def federation(tmp_path_factory):
    with federation_of(tmp_path_factory.mktemp("federation"), "east", "west") as found:
        yield found


@pytest.fixture
def commands(federation, tmp_path):
    return Commands(federation[0], tmp_path)


def protect_apart(commands, server, namespace):
    """Protect the namespace in a bucket of its own, and back it up. Return the plan."""
    output = commands.protect(namespace, f"--bucket={server.url(namespace)}", key=server.create(namespace))
    commands.restic(namespace, "unlock", code=NO_REPOSITORY)  # that is how a first backup finds out
    commands.back_up(namespace)
    return output


def term_of(commands, namespace):
    objects = TermObjects(bucket_at(commands.repository(namespace), commands.secret(namespace)), "term")
    return asyncio.run(trial.with_region(objects))


def listed(commands):
    return {each["namespace"]: each for each in commands.operator.json("bucket-keys")["keys"]}


@pytest.mark.parametrize("name", ["Garage", "SeaweedFS"])
def test_a_bucket_for_each_namespace_is_narrow_until_a_key_reaches_another(servers, commands, name):
    server, (shop, wiki) = servers[name], (f"{each}-{name.lower()}" for each in ("shop", "wiki"))
    for namespace in (shop, wiki):
        assert not re.search("bucket key|not checked|MinIO", protect_apart(commands, server, namespace))
    assert [listed(commands)[each]["reach"] for each in (shop, wiki)] == ["Limited"] * 2
    assert shop not in str([each for each in commands.operator.json("status")["dataWarnings"] if "key" in str(each)])
    with server.client(commands.secret(shop)) as s3:
        for request in (s3.get_object, s3.put_object, s3.delete_object):
            with pytest.raises(ClientError, match="AccessDenied"):
                request(Bucket=wiki, Key=f"{wiki}/config")

    commands.restic(shop, "forget", "--keep-last=1", "--prune")
    commands.restic(shop, "check")
    assert commands.restic(shop, "dump", "latest", "stdin") == shop
    asyncio.run(trial.try_as_federation(term := term_of(commands, shop)))
    asyncio.run(trial.try_as_node(term.witness(utc_now())))
    asyncio.run(trial.request(term, "PUT", REVOCATION, b"revoked"))
    with pytest.raises(BucketError, match="revoked"):
        asyncio.run(trial.try_as_node(term.witness(utc_now())))

    server.share(shop, wiki, key := commands.secret(wiki))
    keys = listed(commands)
    assert [(keys[each]["reach"], keys[each]["reaches"]) for each in (shop, wiki)] == [
        ("Limited", []),
        ("Wide", [shop]),
    ]
    assert f"Create a bucket for {wiki}" in keys[wiki]["message"]
    assert f"Do not use this policy with {name}" in commands.federate("bucket-keys", "--policy", wiki)
    plan = commands.protect(wiki, f"--bucket={server.url(wiki)}", "--dry-run", key=key)
    assert f"also reaches the backups of {shop}" in plan

    output = commands.federate("bucket-keys", "--replace", shop, key=key, code=2)
    assert f"would get a key that can delete the backups of {wiki}" in output

    server.share(shop, f"{shop}-2", new := server.create(f"{shop}-2"))
    commands.federate("bucket-keys", "--replace", shop, key=new)
    assert commands.secret(shop)[KEY_ID] == new[KEY_ID]
    assert commands.restic(shop, "dump", "latest", "stdin") == shop


@pytest.mark.parametrize("name", ["Garage", "SeaweedFS"])
def test_a_second_namespace_gets_no_key_to_the_backups_of_the_first(servers, commands, name):
    server, (first, second) = servers[name], (f"{each}-{name.lower()}" for each in ("first", "second"))
    url, key = f"--bucket={server.url(first)}", server.create(first)
    assert f"delete the backups of {second}" in commands.protect(first, second, url, key=key, code=2)
    commands.protect(first, url, key=key)
    commands.back_up(first)
    server.share(first, f"{first}-2", other := server.create(f"{first}-2"))

    for options, given in (((), None), ((url,), key), ((url,), other), ((f"{url}/folder",), other)):
        output = commands.protect(second, *options, key=given, code=2)
        assert f"namespace {second} would get a key that can delete the backups of {first}" in output
    assert commands.secret(second) == {}
    narrow = server.create(f"{first}-3")
    server.share(f"{first}-3", first, key)
    assert f"could be deleted with the key in {first}" in commands.protect(second, f"{url}-3", key=narrow, code=2)
    assert "share the bucket key" in commands.protect(second, "--share-keys", "--dry-run")

    [block] = guide("bucket-keys")[name]
    advice = commands.protect(second, code=2)
    for line in re.findall(r"(?m)^(?:garage|s3\.).*?(?= -access_key|$)", block.replace("shop", second)):
        assert line in advice
    protect_apart(commands, server, second)
    assert commands.secret(first)[PASSWORD] != commands.secret(second)[PASSWORD]
    commands.protect(first, second, "--no-drill", "--dry-run")


def test_backups_that_the_federation_does_not_know_count_too(servers, commands):
    server = servers["Garage"]
    with server.client(key := server.create("known")) as s3:
        for name in ("team/deleted/config", "team/photos/cat.jpg"):
            s3.put_object(Bucket="known", Key=name, Body=b"a")
    output = commands.protect("known", f"--bucket={server.url('known')}/team", key=key, code=2)
    assert "can delete the backups of deleted. " in output


def test_a_key_that_the_users_of_a_member_can_read_never_becomes_the_default(servers, federation, commands):
    server = servers["Garage"]
    federation[1]["east"].create_yaml("""
        {apiVersion: v1, kind: Namespace, metadata: {name: team}}\n---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: RoleBinding
        metadata: {name: developers, namespace: team}
        roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
        subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: developers}]
    """)
    assert "does not become the default" in protect_apart(commands, server, "team")
    assert "has no bucket" in commands.protect("next", code=2)
    url, key = f"--bucket={server.url('team')}", commands.secret("team")
    assert "does not become the default" in commands.protect("next", url, "--dry-run", "--share-keys", key=key)
    output = commands.federate("bucket-keys", "--replace", "--default", url, key=key, code=2)
    assert "the users of namespace team can read the key" in output
    assert commands.default() == {}


@pytest.mark.parametrize("name", ["Garage", "SeaweedFS"])
def test_a_cluster_gives_no_namespace_the_key_or_the_password_of_another(servers, federation, name):
    server, member = servers[name], federation[1]["west"]
    one, two = (f"lone-{each}-{name.lower()}" for each in ("one", "two"))
    member.create_yaml(f"""
        {{apiVersion: v1, kind: Namespace, metadata: {{name: {one}}}}}\n---
        {{apiVersion: v1, kind: Namespace, metadata: {{name: {two}}}}}\n---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: RoleBinding
        metadata: {{name: ada, namespace: {two}}}
        roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}}
        subjects: [{{apiGroup: rbac.authorization.k8s.io, kind: User, name: ada}}]
    """)

    def run(verb, namespace, bucket, key, password, *more, code):
        words = [
            verb,
            f"--kubeconfig={member.kubeconfig}",
            "-n",
            namespace,
            f"--repository={server.url(bucket)}",
            *more,
        ]
        words += ["--cron=@yearly", "--no-verify"] if verb == "schedule" else []
        result = CliRunner().invoke(backup, words, env={**key, PASSWORD: password}, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return " ".join(result.output.split())

    wide, own = server.create(one), server.create(two)
    run("schedule", one, one, wide, one, code=0)
    assert f"a key that can delete the backups of {one}" in run("schedule", two, one, wide, two, code=1)
    assert f"password also opens the backups of {one}" in run("schedule", two, two, own, one, code=1)
    assert f"the users of namespace {two} could read a key" in run("create", two, one, wide, two, code=1)
    assert member.get(SECRETS, "backup-repository", two) is None
    run("schedule", two, two, own, two, code=0)

    run("schedule", two, one, wide, one, "--name=shared", "--share-keys", code=0)
    for namespace, more in ((one, ()), (two, ("--name=shared",))):
        run("schedule", namespace, one, wide, one, "--keep-last=3", *more, code=0)


def test_no_namespace_gets_a_key_to_the_off_site_copy(servers, federation):
    server = servers["Garage"]
    key, offsite = (
        server.create("app"),
        OffsiteSettings(url="s3://etcd/hanse", credentials="a", endpoint=server.endpoint),
    )
    request = BackupRequest(namespace="app", repository=Repository(bucket_at(server.url("app"), key), "app"))
    server.create("etcd")
    federation[1]["west"].call(lambda client: require_own_keys(client, request, offsite))
    server.share("etcd", "app", key)
    with pytest.raises(BackupError, match="can delete the cluster's off-site copy"):
        federation[1]["west"].call(lambda client: require_own_keys(client, request, offsite))


def test_a_full_bucket_is_named_and_can_still_be_restored(servers, commands):
    protect_apart(commands, server := servers["Garage"], "full")
    asyncio.run(trial.try_as_node((term := term_of(commands, "full")).witness(utc_now())))
    garage_command(server.folder, "bucket set-quotas full --max-size 1KiB")

    with pytest.raises(BucketError, match="has reached a quota"):
        asyncio.run(trial.request(term, "PUT", REVOCATION, b"revoked"))
    assert "quota is reached" in commands.restic("full", "forget", "--keep-last=1", code=1)
    assert commands.restic("full", "dump", "--no-lock", "latest", "stdin") == "full"


def test_a_url_with_the_bucket_in_its_host_is_rejected(federation, commands, tmp_path):
    with garage(tmp_path, root_domain=".0.0.1") as endpoint:
        for command in ("bucket create 127", "bucket allow --read --write --key test 127"):
            garage_command(tmp_path, command)
        output = commands.protect("hosted", f"--bucket=s3:{endpoint}/folder", key=GARAGE_KEYS, code=2)
        repository = Repository(bucket_at(f"s3:{endpoint}/folder", GARAGE_KEYS), "password")
        request = BackupRequest(namespace="default", repository=repository, schedule="backup")
        with pytest.raises(BackupError, match="name the bucket in the URL's path"):
            federation[1]["east"].call(lambda client: apply_schedule(client, request, "@daily", "UTC"))
    assert "name the bucket in the URL's path" in output
