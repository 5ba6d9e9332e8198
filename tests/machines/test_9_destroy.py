"""`provision destroy` removes what was created and nothing else."""

from tests.machines.conftest import NAME, Operator, Traces, documented


def test_destroy_leaves_nothing_behind(cluster: Operator) -> None:
    left = cluster.home / "clusters" / NAME
    if not any(left.glob("snapshots/*")):  # the tests that take snapshots did not run
        for _ in range(2):
            snapshot = cluster.provision("etcd", "snapshot", NAME)
            assert snapshot.code == 0, snapshot.err
    traces = Traces.of(cluster.home, NAME)
    assert all(traces.found().values()), "every kind of trace is detectable"

    done = cluster.provision(*documented("quickstart", "Delete the cluster"))

    assert done.code == 0, done.err
    assert traces.found() == {"links": [], "nft": [], "mounts": [], "processes": []}
    assert f"snapshots and their keys remain in {left}" in done.out
    assert {path.name for path in left.iterdir()} <= {"snapshots", "pki", "highest-revision"}


def test_second_destroy_reports_that_the_cluster_does_not_exist(cluster: Operator) -> None:
    done = cluster.provision("destroy", NAME)

    assert done.code == 2
    assert f"there is no cluster {NAME}" in done.err


def test_purge_deletes_the_snapshots(cluster: Operator) -> None:
    done = cluster.provision(*documented("create-cluster", "Delete the cluster"))

    assert done.code == 0, done.err
    assert not (cluster.home / "clusters" / NAME).exists()
