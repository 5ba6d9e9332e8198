"""
Upgrade a cluster under write load, and roll back a broken release automatically.

The other releases are the installed one with a changed file.
"""

import dataclasses
import json
import pathlib
import shutil
from collections.abc import Callable, Iterator

import pytest

from tests.machines.conftest import NAME, Operator, documented, long_run, run, run_runbook
from tests.machines.other_releases import other_release, release_file
from tests.machines.prometheus import seen, wait_for_all_pages
from tests.machines.writes import RetryingWriter

OTHER = {"site-packages/cluster/other.txt": "another release\n"}


def releases(cluster: Operator) -> set[str]:
    done = cluster.provision("status", NAME, "--json")
    return {host["release"] for host in json.loads(done.out.splitlines()[-1])["hosts"]}


@pytest.fixture(scope="module")
def work(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("releases")


def test_unhealthy_release_is_rolled_back(cluster: Operator, work: pathlib.Path) -> None:
    [now] = releases(cluster)
    broken = other_release(
        cluster,
        work,
        "broken",
        {"site-packages/cluster/kubelet/__main__.py": "raise SystemExit('broken on purpose')\n"},
    )

    with RetryingWriter(cluster.kubeconfig) as writer:
        done = cluster.provision("upgrade", NAME, "--to", broken, timeout=900)

    assert done.code == 1
    assert "all hosts were rolled back" in done.err
    assert writer.failed == []
    assert releases(cluster) == {now}
    cluster.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=60s")
    assert cluster.provision("verify", NAME).code == 0


def test_upgrade_pauses_and_blocks_other_changes(cluster: Operator, work: pathlib.Path) -> None:
    [now] = releases(cluster)
    digest = other_release(cluster, work, "other", OTHER)

    preview = cluster.provision(*documented("upgrade", "Preview the upgrade"), "--to", digest)
    assert preview.code == 0, preview.err
    assert f"release: {now} -> {digest}" in preview.out

    done = cluster.provision(*documented("upgrade", "Pause an upgrade"), "--to", digest)

    assert done.code == 0, done.err
    assert f"is paused after {NAME}-1. Done: {NAME}-1; remaining: {NAME}-2" in done.out
    status = cluster.provision("status", NAME, "--hosts", "--json")
    report = json.loads(status.out.splitlines()[-1])
    assert status.code == 0, "it serves"
    assert [host["release"] for host in report["hosts"]] == [digest] + [now] * 4
    expected = {"going_to": digest, "back_to": now, "paused_after": f"{NAME}-1", "there": [f"{NAME}-1"]}
    assert {key: report["upgrade"][key] for key in expected} == expected
    refused = cluster.provision("cluster", NAME)
    assert refused.code == 1
    assert f"is paused after {NAME}-1. Run `provision upgrade {NAME}` to resume" in refused.err


def test_upgrade_of_all_hosts_loses_no_write(cluster: Operator, work: pathlib.Path) -> None:
    digest = other_release(cluster, work, "other", OTHER)
    pods = {pod["metadata"]["uid"] for pod in cluster.get("pods", "-A")["items"]}

    with RetryingWriter(cluster.kubeconfig) as writer:
        done = run_runbook(cluster, "upgrade", RELEASE=digest)

    assert done.code == 0, done.err + done.out
    print(f"{len(writer.acknowledged)} writes, the longest gap {writer.longest_gap:.1f} s")
    assert writer.failed == []
    assert releases(cluster) == {digest}
    names = {config_map["metadata"]["name"] for config_map in cluster.get("configmaps")["items"]}
    assert set(writer.acknowledged) <= names
    assert {pod["metadata"]["uid"] for pod in cluster.get("pods", "-A")["items"]} >= pods
    again = cluster.provision(*documented("upgrade", "Run the upgrade"), "--to", digest)
    assert (again.code, again.out) == (0, f"Nothing to do: Cluster {NAME} runs release {digest}.\n"), again.err
    back = cluster.provision(*documented("upgrade", "Roll back"), "--dry-run")
    assert back.code == 0, back.err
    assert f"release: {digest} -> " in back.out


def test_the_cluster_stays_on_its_release_until_it_is_upgraded(cluster: Operator) -> None:
    [now] = releases(cluster)

    done = cluster.provision("cluster", NAME)

    assert done.code == 0, done.err
    assert "Nothing to do" in done.out
    assert f"stays on its release {now}; run `provision upgrade {NAME}`" in done.err


@pytest.mark.parametrize(("version", "said"), [("1.36.2", "cannot be downgraded"), ("1.39.0", "in one step")])
def test_release_with_unsupported_version_skew_is_rejected(
    cluster: Operator, work: pathlib.Path, version: str, said: str
) -> None:
    strange = other_release(
        cluster, work, version, {"release.json": json.dumps({"kubernetes": version})}, complete=False
    )

    done = cluster.provision("upgrade", NAME, "--to", strange)

    assert done.code == 2
    assert said in done.err


def test_release_is_exported_imported_and_removed(operator: Operator, tmp_path: pathlib.Path) -> None:
    offline = dataclasses.replace(operator, home=tmp_path / "offline")
    file = tmp_path / "release.bundle"

    exported = operator.provision("bundle", "export", str(file))
    imported = offline.provision("bundle", "import", str(file))

    assert (exported.code, imported.code) == (0, 0), exported.err + imported.err
    file.unlink()
    [record] = (offline.home / "cache" / "imported").glob("*.json")
    assert offline.provision("bundle", "import", "--undo", record.stem).code == 0
    assert list(record.parent.iterdir()) == []


@pytest.fixture
def way_out(cluster: Operator) -> Iterator[Callable[[], int]]:
    """Block the hosts' traffic to anything but each other and this machine, and count the blocked packets."""
    record = json.loads((cluster.home / "clusters" / NAME / "cluster.json").read_text())
    subnet = record["subnet"]
    rules = f"""
table inet air-gap-{NAME} {{
    chain out {{
        type filter hook forward priority -200
        ip saddr {subnet} ip daddr != {subnet} counter drop
    }}
}}
"""
    assert run(["nft", "-f", "-"], stdin=rules).code == 0

    def counted() -> int:
        listed = json.loads(run(["nft", "--json", "list", "table", "inet", f"air-gap-{NAME}"]).out)
        [rule] = [entry["rule"] for entry in listed["nftables"] if "rule" in entry]
        return sum(part["counter"]["packets"] for part in rule["expr"] if "counter" in part)

    yield counted
    run(["nft", "delete", "table", "inet", f"air-gap-{NAME}"])


@pytest.fixture
def no_cache(cluster: Operator) -> Iterator[pathlib.Path]:
    """An operator whose cache is empty."""
    cache, away = cluster.home / "cache", cluster.home / "cache-away"
    cache.rename(away)
    cache.mkdir()
    yield cache
    shutil.rmtree(cache)
    away.rename(cache)


@long_run
def test_upgrade_from_a_file_needs_no_internet_access(
    cluster: Operator, work: pathlib.Path, way_out: Callable[[], int], request: pytest.FixtureRequest
) -> None:
    digest, file = release_file(cluster, work, "gap", {"site-packages/cluster/gap.txt": "carried here\n"})
    cache = request.getfixturevalue("no_cache")

    done = run_runbook(cluster, "air_gapped_upgrade", FILE=str(file))

    assert done.code == 0, done.err + done.out
    assert releases(cluster) == {digest}
    assert way_out() == 0
    assert {path.stem for path in cache.iterdir()} == {"imported", "unpacked"}, "nothing was built or fetched"


@long_run
def test_back_returns_to_the_earlier_release(cluster: Operator) -> None:
    [later] = releases(cluster)

    done = run_runbook(cluster, "roll_back")

    assert done.code == 0, done.err + done.out
    assert releases(cluster) != {later}


@long_run
def test_prometheus_keeps_its_data_across_an_upgrade(cluster: Operator, work: pathlib.Path) -> None:
    on = cluster.provision("cluster", NAME, "--monitoring")
    assert on.code == 0, on.err
    wait_for_all_pages(cluster)
    digest = other_release(cluster, work, "watched", {"site-packages/cluster/watched.txt": "seen\n"})

    done = cluster.provision("upgrade", NAME, "--to", digest)

    assert done.code == 0, done.err
    wait_for_all_pages(cluster)
    # The series spans the upgrade.
    assert seen(cluster, ["changes(process_start_time_seconds{job='prometheus'}[15m]) > 0"]) == [1]
    off = cluster.provision("cluster", NAME, "--no-monitoring")
    assert off.code == 0, off.err
