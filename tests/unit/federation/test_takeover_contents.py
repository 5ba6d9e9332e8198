"""Who has written an object, as the takeover and a failover decide it."""

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.data.applications.changes.saved_objects import SavedObjects, restore_objects
from cluster.data.applications.objects import HELM_NAME
from cluster.data.applications.writers import DECLARED
from cluster.data.errors import BackupError
from cluster.data.kinds import EXCLUDE, title_of
from federation.applications.command.authors import Authors
from federation.applications.command.contents import long_running, sort_contents
from federation.applications.command.privileges import namespace_template
from federation.member_copies.copies import sole_ownership
from federation.member_copies.member_fields import programs_of, without_program_keys

CUSTOM = [Resource(group, "v1", f"{kind.lower()}s", kind, True) for kind, group in (
    ("Note", "notes.test"), ("Application", "argoproj.io"), ("Rollout", "argoproj.io")
)]  # fmt: skip
KINDS = {(each.api_version, each.kind): each for each in (*resources.ALL, *CUSTOM)}
ANYTHING = [("default", {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]})]
SAVED = SavedObjects(entries=["ConfigMap", "Secret"], credentials="repository")


def written(kind, *managers, name="it", **metadata):
    """Each manager owns the key with its name."""
    version = next(version for version, each in KINDS if each == kind)
    entries = [{"manager": each, "operation": "Update", "fieldsV1": {"f:data": {f"f:{each}": {}}}} for each in managers]
    metadata |= {"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1", "managedFields": entries}
    spec = {"template": {"metadata": {}, "spec": {"containers": []}}}
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": metadata,
        "spec": spec,
        "data": dict.fromkeys(managers, "1"),
    }


def fate(obj, deployer="helm", **known):
    objects = [written("Deployment", deployer, name="web"), obj]
    contents = sort_contents(objects, Authors(kinds=KINDS, **known).with_workloads(long_running(objects), ()))
    return next((name for name in ("filled", "promoted", "saved", "staying") if obj in getattr(contents, name)), "")


@pytest.mark.parametrize(
    "manager",
    ["kubectl-create", "kubectl-client-side-apply", "kubectl", "helm", "helm3", "helm-controller",
     "kustomize-controller", "argocd-controller", "HashiCorp", "Terraform", "terraform-provider-helm_v2.12.1_x5",
     "pulumi-kubernetes-1a2b"],
)  # fmt: skip
def test_what_a_known_tool_has_created_is_taken_over(manager):
    assert {fate(written(kind, manager)) for kind in ("ConfigMap", "Secret", "Service", "Note", "Rollout")} == {
        "promoted"
    }
    assert fate(written("Application", manager)) == "staying"


@pytest.mark.parametrize(
    ("obj", "known", "expected"),
    [
        (written("ConfigMap", "Patroni"), {}, "saved"),
        (written("ConfigMap", "helmsman"), {}, "saved"),
        (written("ConfigMap", "Patroni", "kubectl-edit", "kubectl-label"), {}, "saved"),
        (written("ConfigMap", "Patroni", annotations={DECLARED: "true"}), {}, "promoted"),
        (written("ConfigMap", "helm", annotations={DECLARED: "false"}), {}, "saved"),
        (written("ConfigMap", "helm", "Patroni"), {}, "filled"),
        (written("ConfigMap", "helm", "kubectl-patch"), {}, "promoted"),
        (written("ConfigMap", "helm", "kubectl-patch"), {"rules": ANYTHING}, "filled"),
        (written("Secret", "kubectl-create"), {"rules": ANYTHING}, "saved"),
        (written("Secret", "kubectl-client-side-apply"), {"rules": ANYTHING}, "promoted"),
        (written("Secret", "kubectl-client-side-apply"), {"rules": ANYTHING, "scripts": ["default"]}, "saved"),
        (written("Secret", "reflector", annotations={HELM_NAME: "other"}), {}, "saved"),
        (written("Secret", "agent"), {"released": [("Secret", "it")]}, "promoted"),
        (written("ConfigMap"), {}, "saved"),
        (written("ConfigMap", annotations={HELM_NAME: "shop"}), {}, "promoted"),
        (written("ServiceAccount"), {}, "promoted"),
        (written("ConfigMap", "operator", annotations={"control-plane.alpha.kubernetes.io/leader": "{}"}), {}, ""),
        (written("ConfigMap", "Patroni", labels={EXCLUDE: "true"}), {}, "staying"),
        (written("Note", "controller"), {}, "staying"),
        (written("Note", "controller"), {"rules": ANYTHING}, "saved"),
        (written("Deployment", "spawner"), {"rules": ANYTHING}, "staying"),
        (written("Service", "Patroni"), {"rules": ANYTHING}, "staying"),
        (written("ConfigMap", "OpenAPI-Generator"), {"deployer": "OpenAPI-Generator"}, "promoted"),
        (written("ConfigMap", "OpenAPI-Generator"), {"deployer": "OpenAPI-Generator", "rules": ANYTHING}, "saved"),
    ],
)
def test_the_managers_and_the_rights_decide_what_becomes_of_an_object(obj, known, expected):
    assert fate(obj, **known) == expected


def test_a_namespace_loses_the_labels_that_could_grant_access():
    labels = {"name": "shop", "team": "bank", "pod-security.kubernetes.io/enforce": "restricted"}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "labels": labels}}

    template, dropped = namespace_template(namespace, privileged=False)

    assert (labels.keys() - template["metadata"]["labels"].keys(), dropped) == ({"team"}, ["team"])
    assert namespace_template(namespace, privileged=True) == (namespace, [])


def test_only_a_programs_objects_travel_and_the_largest_are_left_out():
    others = [written("Secret", "program", name="repository"), written("ConfigMap", "helm"), written("Note", "program")]
    assert not SAVED.among(others, "shop")
    objects = [
        written("Secret", "program", name=f"s{size}") | {"data": {"a": "x" * size * 2**20}} for size in (3, 1, 2)
    ]
    assert list(map(title_of, SAVED.excess(objects))) == ["Secret s3"]


async def test_a_forged_record_restores_no_other_built_in_kind():
    with pytest.raises(BackupError, match="RoleBinding it cannot belong to the data"):
        await restore_objects(None, "shop", [written("RoleBinding")], print, replace=True)


def test_a_key_that_a_program_has_deleted_stays_deleted_until_the_template_changes():
    wanted, live = written("ConfigMap", "program"), written("ConfigMap", "program")
    applied = without_program_keys(wanted, live, lambda _: True)
    assert "data" not in applied

    live = written("ConfigMap", "federation", annotations=applied["metadata"]["annotations"])
    assert "data" not in without_program_keys(wanted, live, lambda _: True)
    assert without_program_keys(wanted | {"data": {"program": "2"}}, live, lambda _: True)["data"] == {"program": "2"}


def test_an_empty_value_never_replaces_what_a_program_has_written():
    live = written("Secret", "program", "federation")
    live["metadata"]["managedFields"][1]["fieldsV1"] = {"f:data": {"f:program": {}}}  # the template had the same value
    assert "data" not in without_program_keys(written("Secret") | {"data": {"program": ""}}, live, lambda _: True)


@pytest.mark.parametrize("tool", ["helm", "kustomize-controller", "argocd-controller"])
def test_a_deployment_tool_gives_up_the_template_keys_of_a_secret_that_a_schedule_names(tool):
    """An apply removes a key that the chart has dropped only if no other manager owns it."""
    live = written("Secret", tool, "kubectl-patch", "federation")
    _, script, federation = entries = live["metadata"]["managedFields"]
    federation |= {"operation": "Apply", "fieldsV1": {"f:data": {f"f:{each['manager']}": {} for each in entries}}}
    is_program = programs_of(live, [{"spec": {"savedObjects": ["Secret", "Secret/it"]}}])

    assert sole_ownership(live, is_program)["metadata"]["managedFields"] == [script, federation]
