"""State on the operator's machine: kubeconfig entries, the journal and the lock."""

import contextlib
import itertools
import pathlib
import stat

import pytest
from click.testing import CliRunner

from provisioner import kubeconfig
from provisioner.cli import provision
from provisioner.errors import ProvisionError
from provisioner.journal import Journal
from provisioner.state import ClusterHome, ClusterRecord, LockedError, cluster_names


def config(name: str, server: str) -> kubeconfig.Config:
    return {
        "clusters": [{"name": name, "cluster": {"server": server}}],
        "users": [{"name": name, "user": {"token": "t"}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    }


def test_merging_keeps_other_clusters_and_unknown_fields(tmp_path: pathlib.Path) -> None:
    path = tmp_path / "config"
    path.write_bytes(kubeconfig.to_bytes({**config("work", "https://w"), "preferences": {"colors": True}}))

    kubeconfig.merge_into_file(path, config("hanse-dev", "https://d"))

    merged = kubeconfig.read(path)
    assert [c["name"] for c in merged["clusters"]] == ["work", "hanse-dev"]
    assert merged["preferences"] == {"colors": True}
    assert merged["current-context"] == "hanse-dev"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_merging_twice_writes_once(tmp_path: pathlib.Path) -> None:
    path = tmp_path / "deep" / "config"

    kubeconfig.merge_into_file(path, config("hanse-dev", "https://d"))
    written = path.stat().st_ino
    kubeconfig.merge_into_file(path, config("hanse-dev", "https://d"))

    assert path.stat().st_ino == written


def test_new_server_replaces_the_existing_entry() -> None:
    merged = kubeconfig.merge(config("hanse-dev", "https://old"), config("hanse-dev", "https://new"))

    assert merged["clusters"] == [{"name": "hanse-dev", "cluster": {"server": "https://new"}}]


def test_removing_leaves_the_others() -> None:
    both = kubeconfig.merge(config("work", "https://w"), config("hanse-dev", "https://d"))

    rest = kubeconfig.without(both, "hanse-dev")

    assert [c["name"] for c in rest["contexts"]] == ["work"]
    assert rest["current-context"] == ""


@pytest.mark.parametrize("content", ["[1, 2]", "a: [", "just words"])
def test_malformed_kubeconfig_is_left_unchanged(tmp_path: pathlib.Path, content: str) -> None:
    path = tmp_path / "config"
    path.write_text(content)

    with pytest.raises(ProvisionError, match="cannot merge into"):
        kubeconfig.merge_into_file(path, config("hanse-dev", "https://d"))

    assert path.read_text() == content


def test_the_journal_remembers_the_value_from_before_the_first_run(tmp_path: pathlib.Path) -> None:
    journal = Journal(tmp_path / "journal")
    journal.record_creation("sysctl", "ip_forward", before="0")
    journal.record_creation("sysctl", "ip_forward", before="1")

    assert [entry.before for entry in journal.entries()] == ["0"]


def test_journal_line_truncated_by_a_crash_is_skipped(tmp_path: pathlib.Path) -> None:
    journal = Journal(tmp_path / "journal")
    journal.record_creation("bridge", "br0")
    with (tmp_path / "journal").open("a") as file:
        file.write('{"kind": "mach')

    assert [entry.name for entry in journal.entries()] == ["br0"]


def test_removed_resources_are_deleted_from_the_journal(tmp_path: pathlib.Path) -> None:
    journal = Journal(tmp_path / "journal")
    journal.record_creation("bridge", "br0")
    journal.record_creation("machine", "dev-1")

    journal.record_removal("machine", "dev-1")

    assert [entry.kind for entry in journal.entries()] == ["bridge"]


def test_second_run_on_a_locked_cluster_is_rejected(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")

    with home.lock(), pytest.raises(LockedError, match="being changed by another run"), home.lock():
        pass
    with home.lock():
        pass


def test_partial_files_of_a_killed_run_are_removed_on_the_next_lock(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    keys = home.pki / "hosts" / "dev-1"
    keys.mkdir(parents=True)
    partial, complete = keys / ".scheduler.crt.jyaqvr8w", keys / "scheduler.crt"
    machine = home.machines / "dev-1" / ".profile.abcdefgh"
    machine.parent.mkdir(parents=True)
    for path in (partial, complete, machine):
        path.write_text("x")

    with home.lock():
        pass

    assert [path.exists() for path in (partial, complete, machine)] == [False, True, True]


def test_a_record_is_read_as_it_was_written(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    record = ClusterRecord(provider="local", nodes=5, subnet="10.89.0.0/24")

    home.write_record(record)

    assert home.read_record() == record
    assert stat.S_IMODE(home.path.stat().st_mode) == 0o700


def test_cluster_that_was_never_created_has_no_record(tmp_path: pathlib.Path) -> None:
    assert ClusterHome(tmp_path, "dev").read_record() is None


def test_interrupted_removal_leaves_no_partial_cluster(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = ClusterHome(tmp_path, "dev")
    home.write_record(ClusterRecord(provider="local", nodes=1, subnet="10.89.0.0/24"))

    def killed(*_: object, **_more: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr("provisioner.state.remove_tree", killed)
        with pytest.raises(KeyboardInterrupt):
            home.remove()
    assert (home.read_record(), cluster_names(tmp_path)) == (None, [])
    assert [path.name for path in (tmp_path / "clusters").iterdir()] == [".dev.removed"]

    assert CliRunner().invoke(provision, ["destroy", "dev"]).stdout == "Cluster dev was destroyed.\n"
    assert list((tmp_path / "clusters").iterdir()) == []
    assert CliRunner().invoke(provision, ["destroy", "dev"]).exit_code == 2


def with_a_snapshot(tmp_path: pathlib.Path) -> ClusterHome:
    home = ClusterHome(tmp_path, "dev")
    home.write_record(ClusterRecord(provider="static"))
    for file in ("snapshots/one.snapshot", "pki/ca.key", "pki/hosts/dev-1/kubelet.key", "known_hosts"):
        (home.path / file).parent.mkdir(parents=True, exist_ok=True)
        (home.path / file).write_text(file)
    return home


def files_of(home: ClusterHome) -> list[str]:
    return sorted(str(path.relative_to(home.path)) for path in home.path.rglob("*") if path.is_file())


def test_snapshots_stay_with_their_keys_until_they_are_purged(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = with_a_snapshot(tmp_path)

    home.remove(snapshots=False)

    assert (home.read_record(), files_of(home)) == (None, ["pki/ca.key", "snapshots/one.snapshot"])
    again = CliRunner().invoke(provision, ["destroy", "dev"])
    assert (again.exit_code, "there is no cluster dev" in again.stderr) == (2, True)
    assert CliRunner().invoke(provision, ["destroy", "dev", "--purge"]).stdout == "Cluster dev was destroyed.\n"
    assert list((tmp_path / "clusters").iterdir()) == []


@pytest.mark.parametrize("moment", range(5))
def test_a_removal_that_is_killed_anywhere_loses_no_snapshot(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, moment: int
) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = with_a_snapshot(tmp_path)
    renamed = itertools.count()
    rename = pathlib.Path.rename

    def killed(path: pathlib.Path, target: pathlib.Path) -> pathlib.Path:
        if next(renamed) == moment:
            raise KeyboardInterrupt
        return rename(path, target)

    with monkeypatch.context() as patched:
        patched.setattr(pathlib.Path, "rename", killed)
        with contextlib.suppress(KeyboardInterrupt):
            home.remove(snapshots=False)
    home.remove(snapshots=False)

    assert (home.read_record(), files_of(home)) == (None, ["pki/ca.key", "snapshots/one.snapshot"])
    assert [path.name for path in (tmp_path / "clusters").iterdir()] == ["dev"]
