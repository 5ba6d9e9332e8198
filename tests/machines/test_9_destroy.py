"""What `provision` made it takes away, and nothing else."""

from tests.machines.conftest import NAME, Operator, Traces


def test_destroy_leaves_nothing_behind(cluster: Operator) -> None:
    traces = Traces.of(cluster.home, NAME)
    assert all(traces.found().values()), "what is looked for can be seen"

    done = cluster.provision("destroy", NAME)

    assert done.code == 0, done.err
    assert traces.found() == {"links": [], "nft": [], "mounts": [], "processes": []}
    left = cluster.home / "clusters" / NAME
    assert f"snapshots and their keys remain in {left}" in done.out
    assert {path.name for path in left.iterdir()} <= {"snapshots", "pki", "highest-revision"}


def test_destroying_again_says_that_there_is_nothing(cluster: Operator) -> None:
    done = cluster.provision("destroy", NAME)

    assert done.code == 2
    assert f"there is no cluster {NAME}" in done.err


def test_snapshots_go_when_that_is_said(cluster: Operator) -> None:
    done = cluster.provision("destroy", NAME, "--purge")

    assert done.code == 0, done.err
    assert not (cluster.home / "clusters" / NAME).exists()
