"""restic, fencing, the check of the keys and `provision backup rewind` in real buckets that keep versions."""

import asyncio
import contextlib
import datetime as dt
import itertools
import json
import os
import subprocess
import time
from unittest import mock

import pytest
from click.testing import CliRunner

from cluster.clock import utc_now
from cluster.data.buckets.versions.protection import check_protection
from cluster.data.leases import trial
from cluster.data.leases.witness import LEASE, REVOCATION, TermObjects
from cluster.data.repositories import bucket
from cluster.data.repositories.repository import parse_location
from cluster.snapshots.s3 import new_client
from provisioner.cli.backup.rewind import rewind
from provisioner.errors import ProvisionError
from provisioner.snapshots.versions import VersionedRepository
from tests.released_restic import released_restic
from tests.s3_server import (
    ACCESS,
    BUCKET,
    ENVIRONMENT,
    POLICY,
    add_user,
    delete_all,
    minio,
    minio_client,
    protect_bucket,
    seaweedfs,
)
from tests.strict_bucket import ALL_RULES, PROVIDERS, Rejection, strict_bucket

pytestmark = pytest.mark.timeout(400)
NUMBERS = itertools.count()
OWNER = {name: ENVIRONMENT[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with minio(folder := tmp_path_factory.mktemp("server")) as url:
        yield url, minio_client(folder, url)


class Store:
    """A new bucket as the manual describes it, and restic with its keys."""

    def __init__(self, server, folder, client, **options):
        (self.endpoint, self.mc), self.folder, self.client = server, folder, client
        self.name, self._program = f"bucket-{next(NUMBERS)}", released_restic(folder)
        self.keys = protect_bucket(self.mc, folder, self.name, **options)

    def location(self, keys=None, endpoint=""):
        return parse_location(f"s3:{endpoint or self.endpoint}/{self.name}/team+a/shop", keys or self.keys)

    def restic(self, *arguments, data=b""):
        argv = [self._program, "--no-cache", f"--repo={self.location()}", *arguments]
        variables = {**self.keys, "RESTIC_PASSWORD": "password", "PATH": os.defpath}
        done = subprocess.run(argv, env=variables, input=data, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    def back_up(self, data=b""):
        self.restic("backup", "--stdin", data=(data := data or os.urandom(100_000)))
        return data

    def rewind(self, *arguments, endpoint="", code=0):
        url = f"--repository=s3:{endpoint or self.endpoint}/{self.name}/team+a"
        result = CliRunner().invoke(rewind, ["-nshop", url, *arguments], env=self.keys, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return json.loads(result.stdout.splitlines()[-1]) if "--json" in arguments else " ".join(result.output.split())

    def versions(self):
        pages = self.client.get_paginator("list_object_versions").paginate(Bucket=self.name)
        return {(each["Key"], each["VersionId"]) for page in pages for each in page.get("Versions", ())}

    def current(self):
        listed = self.client.list_objects_v2(Bucket=self.name).get("Contents", ())
        return {each["Key"].removeprefix("team+a/shop/"): each["ETag"] for each in listed}

    def put(self, name, content=b"garbage"):
        self.client.put_object(Bucket=self.name, Key=f"team+a/shop/{name}", Body=content)


@pytest.fixture
def new_store(server, tmp_path, monkeypatch):
    monkeypatch.setattr(bucket, "is_permitted", lambda address: address == "127.0.0.1")
    monkeypatch.setattr(bucket, "TIMEOUT", 60)
    monkeypatch.delenv("AWS_DEFAULT_REGION", raising=False)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with contextlib.closing(new_client(server[0], ACCESS)) as client:
        yield lambda **options: Store(server, tmp_path, client, **options)


@pytest.fixture
def store(new_store):
    return new_store()


def next_second():
    """Return a time that is after all earlier changes, and before all later ones."""
    second = utc_now().replace(microsecond=0) + dt.timedelta(seconds=1)
    time.sleep((second - utc_now()).total_seconds() + 0.05)
    return f"--at={second.isoformat()}"


def checked(store, keys=None, endpoint=""):
    """Return the result of a check, which must have changed nothing."""

    def state():
        versioning = store.client.get_bucket_versioning(Bucket=store.name).get("Status")
        return store.versions(), versioning, store.mc("ilm", "rule", "export", f"store/{store.name}")

    store.put("config")
    before, found = state(), asyncio.run(check_protection(store.location(keys, endpoint)))
    assert state() == before
    return f"{found.verdict}: {found.message}"


def keys_with(store, allowed="", missing=""):
    policy = json.loads(POLICY.read_text().replace(":::backups", f":::{store.name}"))
    for statement in policy["Statement"]:
        statement["Action"] = [action for action in statement["Action"] if action not in (allowed, missing)]
    if allowed:
        policy["Statement"].append({**policy["Statement"][-1], "Effect": "Allow", "Action": [allowed]})
    (path := store.folder / "changed.json").write_text(json.dumps(policy))
    return add_user(store.mc, f"user-{next(NUMBERS)}", path)


def test_the_check_names_each_permission_that_destroys_versions(store):
    assert checked(store) == "Protected: The repository's keys cannot destroy old versions, which are kept for 30 days."
    actions = ("s3:DeleteObjectVersion", "s3:PutBucketVersioning", "s3:PutLifecycleConfiguration", "s3:PutBucketPolicy")
    for action in actions:
        said = checked(store, keys_with(store, allowed=action))
        assert said.startswith("KeysCanDestroy"), said
        assert [each for each in actions if each in said] == [action]
    assert all(action in checked(store, OWNER) for action in actions)


def test_the_check_says_when_it_cannot_tell(store):
    for action in ("s3:GetBucketVersioning", "s3:GetLifecycleConfiguration"):
        assert checked(store, keys_with(store, missing=action)).endswith(f"not checked: the keys need {action}.")
    assert "not checked" in checked(store, store.keys | {"AWS_SECRET_ACCESS_KEY": "wrong"})
    for rejection in (Rejection(501, "NotImplemented"), Rejection(400, "MalformedXML"), Rejection(403, "Other")):
        rules = (lambda request, _, rejection=rejection: rejection if request.method == "PUT" else None,)
        with strict_bucket(store.endpoint, rules) as strict:
            assert checked(store, endpoint=strict.url).startswith("NotChecked")
    with strict_bucket(store.endpoint, ALL_RULES) as strict:
        assert checked(store, endpoint=strict.url).startswith("Protected")


def test_the_check_reads_the_settings_of_the_bucket(new_store):
    store = new_store()
    store.mc("ilm", "rule", "add", "--noncurrent-expire-days=1", "--prefix=team+a/shop/fencing/", f"store/{store.name}")
    assert "kept for 30 days" in checked(store)
    store.mc("ilm", "rule", "add", "--noncurrent-expire-newer=2", f"store/{store.name}")
    assert "without a delay" in checked(store)

    store = new_store(locked=False)
    assert "MinIO's forced deletion" in checked(store)
    delete_all(store.endpoint, store.keys, store.name)
    assert store.versions() == set()
    store.mc("version", "enable", "--excluded-prefixes=*/shop/data/", f"store/{store.name}")
    assert "excludes the repository" in checked(store)
    assert "excludes the repository" in store.rewind("--at=1s", code=1)
    store.mc("version", "suspend", f"store/{store.name}")
    assert checked(store).startswith("NotVersioned")
    assert "suspended, so a rewind would destroy" in store.rewind("--at=1s", code=1)


@pytest.mark.usefixtures("store")
def test_the_check_of_seaweedfs_changes_nothing(tmp_path):
    with seaweedfs(tmp_path, "127.0.0.1") as url, contextlib.closing(new_client(url, ACCESS)) as client:
        location = parse_location(f"s3:{url}/{BUCKET}/shop", OWNER)
        assert asyncio.run(check_protection(location)).verdict == "NotVersioned"
        client.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        client.put_object(Bucket=BUCKET, Key="shop/config", Body=b"a")
        assert asyncio.run(check_protection(location)).verdict == "KeysCanDestroy"
        assert client.get_bucket_versioning(Bucket=BUCKET)["Status"] == "Enabled"
        assert len(client.list_object_versions(Bucket=BUCKET)["Versions"]) == 1


@pytest.mark.parametrize("retention", ["", "compliance"])
def test_pruning_and_fencing_work_and_an_emptied_repository_returns(store, retention):
    if retention:
        store.mc("retention", "set", "--default", retention, "1d", f"store/{store.name}")
    store.restic("init")
    store.back_up()
    data, packs = store.back_up(), {name for name in store.current() if name.startswith("data/")}
    store.restic("forget", "--keep-last=1", "--prune")
    assert packs - store.current().keys()
    assert not [name for name in store.current() if name.startswith("locks/")]
    before, at = store.current(), next_second()
    asyncio.run(trial.try_as_federation(term := TermObjects(store.location(), "term")))
    asyncio.run(trial.try_as_node(term.witness(utc_now())))

    versions = store.versions()
    delete_all(store.endpoint, store.keys, store.name)
    assert (store.current(), store.versions()) == ({}, versions)
    assert "including the repository's configuration" in store.rewind()
    [deletion] = (loss for loss in store.rewind("--json")["losses"] if loss["config"])
    assert store.rewind(f"--at={deletion['from']}", "--dry-run", "--json")["restored"] >= len(before)
    assert f"restores {len(before)} objects, and hides 0" in store.rewind(at, "--dry-run")
    assert store.current() == {}
    with strict_bucket(store.endpoint, PROVIDERS["AWS with Object Lock"]) as strict:
        store.rewind(at, endpoint=strict.url)

    assert store.current() == before
    assert store.versions() > versions
    versions = store.versions()
    assert "already is as it was" in store.rewind(at)
    assert store.versions() == versions
    store.restic("check", "--read-data")
    assert store.restic("dump", "latest", "stdin") == data


def test_a_rewind_replaces_a_new_repository_and_can_be_undone(store):
    store.restic("init")
    old, at = store.back_up(), next_second()
    delete_all(store.endpoint, store.keys, store.name)
    empty = next_second()
    store.restic("init")
    new = store.back_up()
    for time_without_repository in (empty, "--at=1d"):
        assert "has no repository from" in store.rewind(time_without_repository, code=1)

    assert "hides 1 snapshot of later backups" in store.rewind(at, "--dry-run")
    undo = store.rewind(at, "--json")["undo"]
    assert store.restic("dump", "latest", "stdin") == old
    store.rewind(f"--at={undo}")
    assert store.restic("dump", "latest", "stdin") == new
    store.restic("check", "--read-data")


def test_an_interrupted_rewind_of_overwritten_objects_continues(store):
    store.restic("init")
    data, before, at = store.back_up(), store.current(), next_second()
    for name in (*before, *(f"{folder}/{'0' * 64}" for folder in ("index", "keys", "locks", "snapshots")), "notes"):
        store.put(name)
    assert "the repository is in use" in store.rewind(at, code=1)

    restore = VersionedRepository.restore

    def fail(repository, version):
        if version.kind == "index":
            raise ProvisionError("the link is down", why="a test", next_step="Repeat.")
        return restore(repository, version)

    def interfere(repository, version):
        store.put(f"index/{'1' * 64}")
        return restore(repository, version)

    for replacement, error in ((fail, "the link is down"), (interfere, "has changed during the rewind")):
        with mock.patch.object(VersionedRepository, "restore", replacement):
            assert error in store.rewind(at, "--ignore-locks", code=1)
    store.rewind(at)
    assert store.current() == before | {"notes": mock.ANY}
    assert store.restic("dump", "latest", "stdin") == data


def test_a_rewind_lifts_no_revocation_and_renews_no_lease(store):
    store.restic("init")
    store.put(f"fencing/old/{LEASE}", b"earlier")
    at = next_second()
    store.put(f"fencing/old/{REVOCATION}")
    delete_all(store.endpoint, store.keys, store.name)
    for name in (f"old/{LEASE}", f"new/{REVOCATION}"):
        store.put(f"fencing/{name}")
    versions = store.versions()

    store.rewind(at)

    fencing = {f"fencing/{name}" for name in (f"old/{LEASE}", f"old/{REVOCATION}", f"new/{REVOCATION}")}
    assert {name for name in store.current() if name.startswith("fencing/")} == fencing
    assert {key for key, _ in store.versions() - versions if "fencing" in key} == {
        f"team+a/shop/fencing/old/{REVOCATION}"
    }
    with pytest.raises(bucket.BucketError, match="revoked"):
        asyncio.run(trial.try_as_node(TermObjects(store.location(), "old").witness(utc_now())))


def test_bad_input_changes_nothing(store):
    assert "is not a time" in store.rewind("--at=soon", code=2)
    assert "in the future" in store.rewind("--at=2999-01-01", code=2)
    assert "only a bucket keeps versions" in store.rewind(f"--repository={store.folder}", code=2)
    assert "no old version" in store.rewind()
    store.keys = keys_with(store, missing="s3:GetBucketVersioning")
    assert "keys have s3:GetBucketVersioning" in store.rewind("--at=1s", code=1)
    assert store.versions() == set()
