"""`federate protect` and `federate bucket-keys` with a real federation and MinIO. The members run no containers."""

import asyncio
import contextlib
import itertools
import json
from unittest import mock

import pytest
from botocore.exceptions import ClientError

from cluster.api.resources import SECRETS
from cluster.clock import utc_now
from cluster.data.buckets.versions.protection import check_protection
from cluster.data.leases import trial
from cluster.data.leases.witness import TermObjects
from cluster.data.repositories import bucket
from cluster.data.repositories.repository import KEY_ID, PASSWORD, SECRET_KEY
from cluster.snapshots.s3 import S3Access, new_client
from federation.api.resources import PROTECTED_APPLICATIONS
from federation.applications.command.declaring import wait_until_applied
from federation.applications.command.keys.choice import bucket_at
from federation.applications.command.keys.holders import DEFAULT, encoded
from federation.applications.command.keys.minio import can_issue
from tests.s3_server import ACCESS, BUCKET, ENVIRONMENT, add_user, minio, minio_client, protect_bucket
from tests.soak.bucket_commands import Commands, federation_of
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(400)
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    with federation_of(folder, "east", "west", "north") as (operator, _), minio(folder) as endpoint:
        yield endpoint, minio_client(folder, endpoint), operator


class Store(Commands):
    """A new bucket as the manual describes it."""

    def __init__(self, servers, folder):
        self.endpoint, self.mc, operator = servers
        super().__init__(operator, folder)
        self.name = f"bucket-{next(NUMBERS)}"
        self.key, self.url = protect_bucket(self.mc, folder, self.name), f"s3:{self.endpoint}/{self.name}/team+a"

    def protect(self, namespace, *more, key=None, code=0):
        more = (*more, f"--bucket={self.url}") if key else more
        return super().protect(namespace, *more, key=key, code=code, standby="north" if namespace == "edge" else "west")

    def write_key(self, namespace, key):
        """Hanse 0.4.0 wrote the federation's key, and the Secret differs in nothing else."""
        self.api.patch(SECRETS, f"{namespace}-repository", {"data": encoded(key)}, namespace)

    def user(self, policy):
        (path := self.folder / "policy.json").write_text(policy)
        return add_user(self.mc, f"user-{next(NUMBERS)}", path)

    def wide_policy(self):
        return (self.folder / f"{self.name}.json").read_text()

    def own_user(self, namespace):
        return self.user(self.federate("bucket-keys", "--policy", namespace, f"--bucket={self.url}"))

    def issued_keys(self):
        return self.mc("admin", "user", "svcacct", "list", "store", self.key[KEY_ID], "--json").count("hanse-")

    def assert_denied(self, namespace, other):
        key, prefix = self.secret(namespace), f"team+a/{other}"
        access = S3Access(region=ACCESS.region, access_key_id=key[KEY_ID], secret_access_key=key[SECRET_KEY])
        with contextlib.closing(new_client(self.endpoint, access)) as s3:
            names = (f"{prefix}/config", f"{prefix}/fencing/term/lease", f"{prefix}/fencing/term/revocation")
            starts = ("", "team+a/", f"team+a/{namespace}", f"{prefix}/")
            for request, arguments in (
                *((each, {"Key": name}) for each in (s3.get_object, s3.put_object, s3.delete_object) for name in names),
                *((each, {"Prefix": at}) for each in (s3.list_objects_v2, s3.list_object_versions) for at in starts),
                (s3.copy_object, {"Key": f"team+a/{namespace}/copy", "CopySource": f"{self.name}/{prefix}/config"}),
            ):
                with pytest.raises(ClientError, match="AccessDenied"):
                    request(Bucket=self.name, **arguments)


@pytest.fixture
def store(servers, tmp_path):
    return Store(servers, tmp_path)


def test_the_secret_of_a_namespace_reaches_nothing_of_another(store):
    assert "Create a key in MinIO" in (plan := store.protect("shop", "--dry-run", key=store.key))
    assert "CVE-2026-41145" in plan
    assert store.issued_keys() == 0
    store.protect("shop", key=store.key)
    assert "bucket key" not in store.protect("shop-2")
    assert "Keep the namespace's own key" in store.protect("shop", key=store.key)
    assert store.issued_keys() == 2
    assert "CVE-2026-41145" in store.protect("shop", "--dry-run")
    assert "CVE-2026-41145" in str(store.operator.json("bucket-keys")["warnings"])
    assert store.default()[SECRET_KEY] == store.key[SECRET_KEY]

    for namespace in ("shop", "shop-2"):
        store.back_up(namespace)
    store.assert_denied("shop", "shop-2")
    store.assert_denied("shop-2", "shop")
    assert not asyncio.run(can_issue(bucket_at(store.url, store.secret("shop")), "shop-2"))

    store.restic("shop", "forget", "--keep-last=1", "--prune")
    store.restic("shop", "check")
    assert store.restic("shop", "dump", "latest", "stdin") == "shop"
    term = TermObjects(bucket_at(f"{store.url}/shop", store.secret("shop")), "term")
    asyncio.run(trial.try_as_federation(term))
    asyncio.run(trial.try_as_node(term.witness(utc_now())))
    assert asyncio.run(check_protection(term.bucket)).verdict == "Protected"

    with mock.patch.object(bucket, "is_permitted", return_value=False):
        assert "issues none" in store.protect("during-outage", code=2)
        store.protect("shop", key=store.key)
    store.assert_denied("shop", "shop-2")


def test_a_key_that_is_issued_with_the_root_key_is_as_narrow(store):
    store.name, store.url = BUCKET, f"s3:{store.endpoint}/{BUCKET}/team+a"
    store.protect("root", key=ENVIRONMENT)
    store.assert_denied("root", "root-2")
    assert not asyncio.run(can_issue(bucket_at(store.url, store.secret("root")), "root-2"))


def test_shared_keys_are_named_narrowed_and_replaced(store):
    for namespace in ("edge", "blog", "wiki"):
        store.protect(namespace, key=store.key)

    def reached():
        listed = json.loads(store.operator.run("leave", "north", "--stolen", "--dry-run", "--json").splitlines()[0])
        return {each["namespace"]: each["source"] for each in listed["secrets"]}

    eventually(lambda: reached() == {"edge": "copy"}, "north has only the key of edge")
    for namespace in ("edge", "blog"):
        store.write_key(namespace, store.key)
    store.back_up("blog")
    assert reached() == {"edge": "copy", "blog": "same-key", DEFAULT.namespace: "same-key", "wiki": "wide-key"}
    with mock.patch.object(bucket, "is_permitted", return_value=False):
        assert reached()["wiki"] == "not-checked"
    warning = f"Namespaces blog, edge share the bucket key {store.name}"
    assert warning in store.protect("blog")
    assert warning in str(store.operator.json("status")["dataWarnings"])
    assert "run `federate bucket-keys --issue blog`" in store.federate("bucket-keys")
    assert "Run `federate bucket-keys --issue blog` first" in store.protect("news", code=2)
    assert warning in str(store.operator.json("upgrade", "--dry-run")["new_defaults"])

    assert f"Do not revoke the key {store.name}" in store.federate("bucket-keys", "--issue", "blog")
    store.assert_denied("blog", "edge")
    second, issued = store.user(store.wide_policy()), store.secret("blog")[KEY_ID]
    output = store.federate("bucket-keys", "--replace", "--default", key=second)
    for old in (store.name, issued):
        assert f"You can now revoke the key {old}" in output
    store.mc("admin", "user", "remove", "store", store.name)

    assert store.restic("blog", "dump", "latest", "stdin") == "blog"
    listed = [each for each in store.operator.json("bucket-keys")["keys"] if store.url in each["repository"]]
    assert [(each["reach"], each["message"]) for each in listed] == [("Limited", "")] * 3
    assert "blog" not in str(store.operator.json("status")["dataWarnings"])
    assert "Replace" not in store.federate("bucket-keys", "--replace", "--default", key=second)

    patch = {"spec": {"bucket": {"url": f"{store.url}/blog"}}}
    store.api.call(lambda client: client.patch(PROTECTED_APPLICATIONS, "wiki", patch, namespace="wiki"))
    store.api.call(lambda client: wait_until_applied(client, "wiki"))
    assert "has another URL" in store.federate("bucket-keys", "--issue", "wiki", code=2)


def test_a_user_creates_the_keys_where_the_server_issues_none(store):
    store.protect("mail", key=(first := store.own_user("mail")))
    assert (store.default(), store.secret("mail")[KEY_ID]) == ({}, first[KEY_ID])
    policy = json.loads(store.wide_policy())
    policy["Statement"].append({"Effect": "Deny", "Action": ["admin:*"]})
    wide = store.user(json.dumps(policy))
    store.federate("bucket-keys", "--replace", "--default", f"--bucket={store.url}", key=wide)
    assert "would get a key that can delete the backups of mail" in store.protect("mail-2", code=2)
    assert "also reaches the backups of mail." in store.protect("mail-2", "--share-keys")
    output = store.protect("mail-3", key=store.own_user("mail-3"), code=2)
    assert "could be deleted with the key in mail-2" in output
    store.back_up("mail-2")
    assert "bucket-keys --policy mail-2" in store.federate("bucket-keys", "--issue", "mail-2", code=2)

    before, own = store.secret("mail-2"), store.federate("bucket-keys", "--policy", "mail-2")
    weak = [store.user(own.replace(f'"s3:{each}",', "")) for each in ("PutObject", "DeleteObject")]
    for key in (first, {**first, SECRET_KEY: "wrong"}, {**wide, "AWS_SESSION_TOKEN": "a"}, *weak):
        assert "nothing was changed" in store.federate("bucket-keys", "--replace", "mail-2", key=key, code=2)
    assert "nothing was changed" in store.federate("bucket-keys", "--replace", "--default", key=first, code=2)
    store.federate("bucket-keys", "--replace", "mail-2", "--dry-run", key=(key := store.user(own)))
    assert store.secret("mail-2") == before

    store.federate("bucket-keys", "--replace", "mail-2", key=key)
    store.protect("mail-2", key=wide)
    assert store.secret("mail-2") == {**key, PASSWORD: before[PASSWORD]}
    assert store.restic("mail-2", "dump", "latest", "stdin") == "mail-2"
    store.assert_denied("mail", "mail-2")
    store.assert_denied("mail-2", "mail")
