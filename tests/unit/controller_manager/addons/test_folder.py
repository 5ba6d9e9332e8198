"""Reading the addons directory: objects, apply order and invalid files."""

from pathlib import Path

import pytest

from cluster.controller_manager.addons.folder import read_folder, signature_of

CONFIG_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n"


def write(folder: Path, **files: str) -> None:
    for name, text in files.items():
        (folder / f"{name}.yaml").write_text(text)


def test_invalid_file_does_not_affect_the_others(tmp_path: Path) -> None:
    write(tmp_path, a="a: [", b=CONFIG_MAP.format(name="b"), c=CONFIG_MAP.format(name="b"))
    (tmp_path / ".b.yaml.swp.yaml").write_text("half")
    (tmp_path / "notes.txt").write_text("not a manifest")
    folder = read_folder(tmp_path)
    assert [str(key) for key in folder.addons] == ["ConfigMap default/b"]
    assert folder.broken.keys() == {"a.yaml", "c.yaml"}
    assert folder.broken["c.yaml"] == "ConfigMap default/b is already defined in b.yaml"


def test_namespaces_and_crds_are_applied_first_and_webhooks_last(tmp_path: Path) -> None:
    admission = "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingWebhookConfiguration\n"
    definition = "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\n"
    write(
        tmp_path,
        a=f"{admission}metadata: {{name: a}}\n---\n{CONFIG_MAP.format(name='a')}",
        b=f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: b}}\n---\n{definition}metadata: {{name: b}}\n",
    )
    kinds = [key.kind for key in read_folder(tmp_path).addons]
    assert kinds == ["Namespace", "CustomResourceDefinition", "ConfigMap", "ValidatingWebhookConfiguration"]


def test_a_changed_file_changes_the_signature(tmp_path: Path) -> None:
    write(tmp_path, a=CONFIG_MAP.format(name="a"))
    before = signature_of(tmp_path)
    assert signature_of(tmp_path) == before
    write(tmp_path, a=CONFIG_MAP.format(name="longer"))
    assert signature_of(tmp_path) != before


def test_missing_directory_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(OSError, match=r"No such file or directory: .*nowhere"):
        read_folder(tmp_path / "nowhere")


def test_objects_of_a_file_with_a_duplicate_are_held(tmp_path: Path) -> None:
    write(
        tmp_path, a=CONFIG_MAP.format(name="a"), b=CONFIG_MAP.format(name="a") + "---\n" + CONFIG_MAP.format(name="b")
    )
    assert "ConfigMap default/b" in map(str, read_folder(tmp_path).held)


def test_broken_link_is_an_invalid_file_and_a_link_to_a_parent_is_not_followed(tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    write(tmp_path / "sub", b=CONFIG_MAP.format(name="b"))
    (tmp_path / "sub" / "up").symlink_to(tmp_path)
    (tmp_path / "a.yaml").symlink_to("missing")
    assert [entry[0] for entry in signature_of(tmp_path)] == ["a.yaml", "sub/b.yaml"]
    assert read_folder(tmp_path).broken.keys() == {"a.yaml"}
