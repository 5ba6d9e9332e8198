"""A rotation updates the user's kubeconfig only if it contains the cluster."""

import pathlib

from provisioner import kubeconfig


def config(name: str, authority: str) -> kubeconfig.Config:
    return {
        "clusters": [{"name": name, "cluster": {"certificate-authority-data": authority}}],
        "users": [{"name": name, "user": {}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    }


def test_cluster_entry_is_updated_and_the_current_context_is_kept(tmp_path: pathlib.Path) -> None:
    path = tmp_path / "config"
    kubeconfig.merge_into_file(path, config("hanse-a", "old"))
    kubeconfig.merge_into_file(path, config("other", "theirs"))

    kubeconfig.refresh_in_file(path, config("hanse-a", "new"))

    document = kubeconfig.read(path)
    assert {cluster["name"]: cluster["cluster"]["certificate-authority-data"] for cluster in document["clusters"]} == {
        "hanse-a": "new",
        "other": "theirs",
    }
    assert document["current-context"] == "other"


def test_a_file_without_the_cluster_is_left_alone(tmp_path: pathlib.Path) -> None:
    path = tmp_path / "config"
    kubeconfig.refresh_in_file(path, config("hanse-a", "new"))
    assert not path.exists()
    kubeconfig.merge_into_file(path, config("other", "theirs"))
    before = path.read_bytes()
    kubeconfig.refresh_in_file(path, config("hanse-a", "new"))
    assert path.read_bytes() == before
