"""Upgrade a cluster from etcd 3.4 to 3.5 under write load, roll back a failed upgrade, and restore across versions."""

import json
import pathlib
import subprocess
import time
from collections.abc import Iterator

import pytest

from provisioner.bundle.debian.fetch import unpack_packages
from tests.machines.conftest import KEEP, NAME, Operator, long_run
from tests.machines.other_releases import installed_archive, other_release
from tests.machines.writes import writing
from tests.waiting import eventually

pytestmark = long_run

OLDER = "3.4.23"
THREE = f"{NAME}-etcd"
HOSTS = [f"{THREE}-{number}" for number in (1, 2, 3)]

# The new version fails to start on the last member, after the other two have been upgraded.
SICK_ON_THE_LAST = f"""#!/bin/sh
case " $* " in *" --name={HOSTS[-1]} "*) echo "broken on purpose" >&2; exit 1;; esac
exec "$0.real" "$@"
"""


@pytest.fixture(scope="module")
def work(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("releases")


@pytest.fixture(scope="module")
def installed(operator: Operator) -> str:
    """The digest of the installed release, which is built if necessary."""
    done = operator.provision("bundle", "export", str(operator.home / "exported"), "--json", timeout=900)
    assert done.code == 0, done.err
    (operator.home / "exported").unlink()
    return str(json.loads(done.out.splitlines()[-1])["release"])


@pytest.fixture(scope="module")
def older(operator: Operator, work: pathlib.Path, installed: str) -> str:
    """The same release with Debian 12's etcd, which has no etcdutl."""
    unpacked = work / "bookworm"
    versions = unpack_packages({"bookworm": ("etcd-server", "etcd-client")}, work / "apt", unpacked)
    programs = {f"bin/{name}": (unpacked / "usr/bin" / name).read_bytes() for name in ("etcd", "etcdctl")}
    return other_release(
        operator, work, f"etcd-{OLDER}", {**programs, "bin/etcdutl": None, "packages.json": json.dumps(versions)}
    )


@pytest.fixture(scope="module")
def three(operator: Operator, older: str) -> Iterator[Operator]:
    arguments = ["cluster", THREE, "--nodes=3", "--masters=3", f"--release={older}", "--no-merge"]
    done = operator.provision(*arguments, timeout=900)
    assert done.code == 0, done.err + done.out
    yield operator
    if not KEEP:
        operator.provision("destroy", THREE, "--purge")


def etcd_versions(three: Operator) -> list[str]:
    done = three.provision("etcd", "status", THREE, "--json")
    assert done.code == 0, done.err + done.out
    return [json.loads(line)["state"]["version"] for line in done.out.splitlines()]


def releases(three: Operator) -> set[str]:
    status = json.loads(three.provision("status", THREE, "--json").out.splitlines()[-1])
    assert status["healthy"], status
    return {host["release"] for host in status["hosts"]}


def kubectl_command(three: Operator, *arguments: str) -> list[str]:
    return [three.kubectl_binary, f"--kubeconfig={three.home / 'clusters' / THREE / 'kubeconfig'}", *arguments]


def test_snapshot_verify_and_restore_work_without_etcdutl(three: Operator) -> None:
    assert etcd_versions(three) == [OLDER] * 3
    subprocess.run(kubectl_command(three, "create", "configmap", "kept"), check=True)
    before = json.loads(subprocess.check_output(kubectl_command(three, "get", "configmap", "kept", "-o", "json")))
    for command in (("snapshot",), ("snapshot", "--verify"), ("restore",)):
        done = three.provision("etcd", command[0], THREE, *command[1:])
        assert done.code == 0, done.err + done.out

    subprocess.run(kubectl_command(three, "create", "configmap", "later"), check=True)
    after = json.loads(
        subprocess.check_output(kubectl_command(three, "get", "configmap", "kept", "later", "-o", "json"))
    )
    assert after["items"][0]["metadata"]["uid"] == before["metadata"]["uid"]
    revision = int(before["metadata"]["resourceVersion"])
    assert int(after["items"][1]["metadata"]["resourceVersion"]) > revision + 1_000_000_000
    assert etcd_versions(three) == [OLDER] * 3


def test_failure_on_the_last_member_rolls_back_all_members(three: Operator, work: pathlib.Path, older: str) -> None:
    program = subprocess.check_output(["tar", "--zstd", "-xOf", installed_archive(three), "./bin/etcd"])
    broken = other_release(three, work, "sick-etcd", {"bin/etcd": SICK_ON_THE_LAST, "bin/etcd.real": program})

    with writing(three.home / "clusters" / THREE / "kubeconfig", rate=10) as writes:
        done = three.provision("upgrade", THREE, f"--to={broken}", timeout=900)

    assert done.code == 1, done.err + done.out
    assert "all hosts were rolled back" in done.err
    assert "broken on purpose" in done.err
    assert (releases(three), etcd_versions(three)) == ({older}, [OLDER] * 3)
    assert writes.lost == []


def test_etcd_is_upgraded_last_and_a_watch_continues(three: Operator, installed: str, tmp_path: pathlib.Path) -> None:
    planned = three.provision("upgrade", THREE, f"--to={installed}", "--dry-run")
    assert planned.out.count(f"etcd: {OLDER} -> 3.5.") == 3, planned.out
    done = three.provision("upgrade", THREE, f"--to={installed}", "--pause-after", HOSTS[-1], timeout=900)
    assert done.code == 0, done.err
    assert (releases(three), etcd_versions(three)) == ({installed}, [OLDER] * 3)

    # kubectl would stop at a full pipe.
    with (
        writing(three.home / "clusters" / THREE / "kubeconfig", rate=10) as writes,
        (tmp_path / "watch").open("w") as output,
    ):
        watch = subprocess.Popen(
            kubectl_command(three, "get", "configmaps", "-n", writes.namespace, "--watch", "-o", "name"), stdout=output
        )
        eventually(lambda: writes.since(1), "writes")
        done = three.provision("upgrade", THREE, f"--to={installed}", "--pause-after", HOSTS[-1], timeout=900)
        time.sleep(2)
        continued = watch.poll() is None
        watch.terminate()
        watch.wait()
    seen = {line.removeprefix("configmap/") for line in (tmp_path / "watch").read_text().splitlines()}

    assert done.code == 0, done.err
    print(writes)
    assert releases(three) == {installed}
    [version] = set(etcd_versions(three))
    assert planned.out.count(f"etcd: {OLDER} -> {version}") == 3
    assert writes.lost == []
    assert continued
    begun = writes.acknowledged[0][0] + 5  # the watch may have started after the first write
    ended = writes.acknowledged[-1][0] - 5  # and ended before the last
    assert {name for when, name in writes.acknowledged if begun < when < ended} <= seen


def test_downgrade_requires_a_restore_with_the_earlier_release(three: Operator, older: str, installed: str) -> None:
    refused = three.provision("upgrade", THREE, "--back")
    assert refused.code == 2
    assert f"cannot be downgraded to etcd {OLDER}" in refused.err
    assert f"`provision etcd restore {THREE} SNAPSHOT --release {older}`" in refused.err
    assert releases(three) == {installed}

    done = three.provision("etcd", "restore", THREE, f"--release={older}", timeout=900)

    assert done.code == 0, done.err + done.out
    assert (releases(three), etcd_versions(three)) == ({older}, [OLDER] * 3)
    subprocess.run(kubectl_command(three, "get", "configmap", "kept"), check=True)
    again = three.provision("cluster", THREE, "--no-merge")
    assert "Nothing to do" in again.out, again.err + again.out
