"""
Three masters whose release has etcd 3.4.23, as Debian 12 has it, and how they come to 3.5 and back. Three machines
besides those of the story.
"""

import json
import pathlib
import subprocess
import time
from collections.abc import Iterator

import pytest

from provisioner.bundle.debian.fetch import unpack_packages
from tests.machines.conftest import KEEP, NAME, Operator, long_run
from tests.machines.other_releases import other_release
from tests.machines.writes import writing
from tests.waiting import eventually

pytestmark = long_run

OLDER = "3.4.23"
THREE = f"{NAME}-etcd"
HOSTS = [f"{THREE}-{number}" for number in (1, 2, 3)]

# A host on which the new version does not start: found out when the other two have it already.
SICK_ON_THE_LAST = f"""#!/bin/sh
case " $* " in *" --name={HOSTS[-1]} "*) echo "broken on purpose" >&2; exit 1;; esac
exec "$0.real" "$@"
"""


@pytest.fixture(scope="module")
def work(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("releases")


@pytest.fixture(scope="module")
def installed(operator: Operator) -> str:
    """The release that is at hand, built if it has to be."""
    done = operator.provision("bundle", "export", str(operator.home / "exported"), "--json", timeout=900)
    assert done.code == 0, done.err
    (operator.home / "exported").unlink()
    return str(json.loads(done.out.splitlines()[-1])["release"])


@pytest.fixture(scope="module")
def older(operator: Operator, work: pathlib.Path, installed: str) -> str:
    """The same release with etcd as Debian 12 has it, which has no etcdutl."""
    unpacked = work / "bookworm"
    versions = unpack_packages({"bookworm": ("etcd-server", "etcd-client")}, work / "apt", unpacked)
    programs = {f"bin/{name}": (unpacked / "usr/bin" / name).read_bytes() for name in ("etcd", "etcdctl")}
    return other_release(
        operator, work, f"etcd-{OLDER}", {**programs, "bin/etcdutl": None, "packages.json": json.dumps(versions)}
    )


@pytest.fixture(scope="module")
def three(operator: Operator, older: str) -> Iterator[Operator]:
    made = ["cluster", THREE, "--nodes=3", "--masters=3", f"--release={older}", "--no-merge"]
    done = operator.provision(*made, timeout=900)
    assert done.code == 0, done.err + done.out
    yield operator
    if not KEEP:
        operator.provision("destroy", THREE, "--purge")


def etcd_versions(three: Operator) -> list[str]:
    done = three.provision("etcd", "status", THREE, "--json")
    assert done.code == 0, done.err + done.out
    return [json.loads(line)["state"]["version"] for line in done.out.splitlines()]


def releases(three: Operator) -> set[str]:
    told = json.loads(three.provision("status", THREE, "--json").out.splitlines()[-1])
    assert told["healthy"], told
    return {host["release"] for host in told["hosts"]}


def kubectl(three: Operator, *arguments: str) -> list[str]:
    return [three.kubectl_binary, f"--kubeconfig={three.home / 'clusters' / THREE / 'kubeconfig'}", *arguments]


def test_snapshots_are_taken_tried_and_put_back_where_there_is_no_etcdutl(three: Operator) -> None:
    assert etcd_versions(three) == [OLDER] * 3
    subprocess.run(kubectl(three, "create", "configmap", "kept"), check=True)
    before = json.loads(subprocess.check_output(kubectl(three, "get", "configmap", "kept", "-o", "json")))
    for command in (("snapshot",), ("snapshots", "--verify"), ("restore",)):
        done = three.provision("etcd", command[0], THREE, *command[1:])
        assert done.code == 0, done.err + done.out

    subprocess.run(kubectl(three, "create", "configmap", "later"), check=True)
    after = json.loads(subprocess.check_output(kubectl(three, "get", "configmap", "kept", "later", "-o", "json")))
    assert after["items"][0]["metadata"]["uid"] == before["metadata"]["uid"]
    revision = int(before["metadata"]["resourceVersion"])
    assert int(after["items"][1]["metadata"]["resourceVersion"]) > revision + 1_000_000_000
    assert etcd_versions(three) == [OLDER] * 3


def test_a_new_version_that_fails_on_the_last_member_is_taken_back_from_all(
    three: Operator, work: pathlib.Path, older: str
) -> None:
    program = (work / "tree" / "bin" / "etcd").read_bytes()
    broken = other_release(three, work, "sick-etcd", {"bin/etcd": SICK_ON_THE_LAST, "bin/etcd.real": program})

    with writing(three.home / "clusters" / THREE / "kubeconfig") as writes:
        done = three.provision("upgrade", THREE, f"--to={broken}", timeout=900)

    assert done.code == 1, done.err + done.out
    assert "every host runs the old one again" in done.err
    assert "broken on purpose" in done.err
    assert (releases(three), etcd_versions(three)) == ({older}, [OLDER] * 3)
    assert writes.lost == []


def test_members_get_the_new_version_last_and_a_watch_goes_on(three: Operator, older: str, installed: str) -> None:
    planned = three.provision("upgrade", THREE, f"--to={installed}", "--dry-run")
    assert planned.out.count(f"etcd: {OLDER} -> 3.5.") == 3, planned.out
    done = three.provision("upgrade", THREE, f"--to={installed}", "--pause-after", HOSTS[-1], timeout=900)
    assert done.code == 0, done.err
    assert (releases(three), etcd_versions(three)) == ({installed}, [OLDER] * 3)

    with writing(three.home / "clusters" / THREE / "kubeconfig") as writes:
        watch = subprocess.Popen(
            kubectl(three, "get", "configmaps", "-n", writes.namespace, "--watch", "-o", "name"),
            stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        eventually(lambda: writes.since(1), "writes")
        done = three.provision("upgrade", THREE, f"--to={installed}", "--pause-after", HOSTS[-1], timeout=900)
        time.sleep(2)
        went_on = watch.poll() is None
        watch.terminate()
        seen = {line.strip().removeprefix("configmap/") for line in watch.communicate()[0].splitlines()}

    assert done.code == 0, done.err
    print(writes)
    assert (releases(three), set(etcd_versions(three))) == ({installed}, {"3.5.16"})
    assert writes.lost == []
    assert went_on
    begun = writes.acknowledged[0][0] + 5  # the watch may have come after the first of them
    ended = writes.acknowledged[-1][0] - 5  # and ended before the last
    assert {name for when, name in writes.acknowledged if begun < when < ended} <= seen


def test_the_way_back_is_a_snapshot_with_the_earlier_release(three: Operator, older: str, installed: str) -> None:
    refused = three.provision("upgrade", THREE, "--back")
    assert refused.code == 2
    assert f"cannot go back to etcd {OLDER}" in refused.err
    assert f"`provision etcd restore {THREE} SNAPSHOT --release {older}`" in refused.err
    assert releases(three) == {installed}

    done = three.provision("etcd", "restore", THREE, f"--release={older}", timeout=900)

    assert done.code == 0, done.err + done.out
    assert (releases(three), etcd_versions(three)) == ({older}, [OLDER] * 3)
    subprocess.run(kubectl(three, "get", "configmap", "kept"), check=True)
    again = three.provision("cluster", THREE, "--no-merge")
    assert "Nothing to do" in again.out, again.err + again.out
