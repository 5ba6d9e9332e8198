"""Manifest parsing and its error messages."""

import pytest

from cluster.machinery.manifests import MODE_LABEL, ManifestError, read_manifests

ROLE = "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: 'system:a'}\n"


def test_documents_and_lists_are_read_in_their_order() -> None:
    text = f"""# a document with only a comment is skipped
---
{ROLE}---
apiVersion: v1
kind: List
items:
  - {{apiVersion: v1, kind: ConfigMap, metadata: {{name: b, labels: {{{MODE_LABEL}: EnsureExists}}}}, data: {{a: "y"}}}}
  - {{apiVersion: v1, kind: ConfigMap, metadata: {{name: c}}}}
"""
    objects = read_manifests(text.encode())
    assert [(obj["metadata"]["name"], obj["metadata"]["labels"][MODE_LABEL]) for obj in objects] == [
        ("system:a", "Reconcile"),
        ("b", "EnsureExists"),
        ("c", "Reconcile"),
    ]


def test_typed_list_gives_its_kind_to_its_items() -> None:
    text = "{apiVersion: v1, kind: SecretList, items: [{metadata: {name: a}}, {kind: Secret, metadata: {name: b}}]}"
    assert [(obj["apiVersion"], obj["kind"]) for obj in read_manifests(text.encode())] == [("v1", "Secret")] * 2


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a: [", "line"),
        ("", "has no objects"),
        ("# rendered nothing\n---\n", "has no objects"),
        ("{apiVersion: v1, kind: List, items: []}", "has no objects"),
        ("a: 1\na: 2", 'key "a" already set'),
        ("- 1", "expected an object, got a list"),
        ("metadata: {name: a}", "lacks its kind"),
        ("apiVersion: v1\nkind: Pod", "lacks metadata.name"),
        ("apiVersion: v1\nkind: Pod\nmetadata: {generateName: a-}", "lacks metadata.name"),
        ("apiVersion: v1\nkind: Pod\nmetadata: {name: ../../x}", "is not a valid name"),
        ("apiVersion: v1\nkind: Pod\nmetadata: {name: a, namespace: a/b}", "Pod a: 'a/b' is not a valid namespace"),
        (
            f"apiVersion: v1\nkind: Pod\nmetadata: {{name: a, labels: {{{MODE_LABEL}: Sometimes}}}}",
            "Reconcile or Ensure",
        ),
        ("\x00", "zero byte"),
    ],
)
def test_invalid_manifest_is_rejected_with_reason(text: str, said: str) -> None:
    with pytest.raises(ManifestError, match=said):
        read_manifests(text.encode())
