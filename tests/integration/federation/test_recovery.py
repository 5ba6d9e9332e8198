"""Backups, restores and empty stores with real members: nothing is written until the operator adopts or overwrites."""

import base64
import contextlib
import functools
import shutil
import stat

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, SECRETS
from cluster.testing import control_plane
from federation.api.resources import CLUSTERS
from federation.membership.ownership.mark import hold_of
from tests import waiting
from tests.integration.federation.agents import agent
from tests.integration.federation.members import config_map, deployment
from tests.integration.federation.operated import CLAIMS, Api, operated
from tests.integration.federation.recovery import WIKI, is_settled, secret
from tests.long_runs import long_run

pytestmark = pytest.mark.timeout(900)
eventually = functools.partial(waiting.eventually, timeout=180)


@pytest.fixture
def east():
    with control_plane(hollow_nodes=1) as plane:
        yield Api(plane.kubeconfig)


@pytest.fixture
def west():
    with control_plane(hollow_nodes=1) as plane:
        yield Api(plane.kubeconfig)


@pytest.fixture
def prod(tmp_path):
    with operated(tmp_path / "hanse") as operator:
        yield operator


def word_in(api):
    return base64.b64decode(api.get(SECRETS, "password")["data"]["word"]).decode()


def runs(*members):
    """Return the images and the total ready replicas of each Deployment whose copies have finished their rollouts."""
    found = {}
    for one in (one for member in members for one in member.items(DEPLOYMENTS, "default")):
        status, wanted = one["status"], one["spec"]["replicas"]
        is_done = status.get("observedGeneration") == one["metadata"]["generation"] and all(
            status.get(count, 0) == wanted for count in ("replicas", "updatedReplicas", "readyReplicas")
        )
        images, total = found.get(one["metadata"]["name"], (set(), 0))
        image = one["spec"]["template"]["spec"]["containers"][0]["image"][-1] if is_done else "?"
        found[one["metadata"]["name"]] = (images | {image}, total + wanted)
    return {name: ("".join(sorted(images)), total) for name, (images, total) in found.items()}


def deploy(api, *members):
    web = deployment("web", replicas=2)
    web["spec"]["template"]["spec"]["containers"][0] |= {
        "env": [{"name": "Z", "value": "1"}, {"name": "A", "value": "$(Z)"}],
        "resources": {},
    }
    api.create(web, deployment("old", replicas=1), secret("first"))
    eventually(lambda: runs(*members) == {"web": ("1", 2), "old": ("1", 1)} and is_settled(api), "the first version")


def change(api, *members):
    image = {"containers": [{"name": "web", "image": "registry.test/web:2"}]}
    api.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 5, "template": {"spec": image}}})
    api.patch(SECRETS, "password", secret("second"))
    api.delete(DEPLOYMENTS, "old")
    api.create(deployment("new", replicas=1))
    eventually(lambda: runs(*members) == CHANGED and {word_in(one) for one in members} == {"second"}, "the changes")
    eventually(lambda: sum(len(one.pods()) for one in members) == 6, "the deleted Deployment's Pod is collected")


CHANGED = {"web": ("2", 5), "new": ("1", 1)}


def wait_held(api, *names):
    eventually(lambda: all(hold_of(api.get(CLUSTERS, name)) for name in names), "writes are held")


def test_restored_store_writes_nothing_and_adopts_what_runs(prod, east, tmp_path):
    prod.join("east", east)
    deploy(prod.api, east)
    file = tmp_path / "backup"
    prod.run("backup", "--output", file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    change(prod.api, east)
    pods = east.pods()

    prod.run("restore", "prod", file)
    prod.api.create(config_map("later"))
    wait_held(prod.api, "east")
    listed = prod.run("recover")
    assert "replicas: 2 -> 5" in listed
    assert "registry.test/web:1 -> registry.test/web:2" in listed
    assert "data.word" in listed
    assert base64.b64encode(b"second").decode() not in listed
    assert (runs(east), word_in(east), east.get(CONFIG_MAPS, "later")) == (CHANGED, "second", None)

    done = prod.json("recover", "--adopt")
    states = {one["name"]: one["state"] for one in done["differences"]}
    missing = dict.fromkeys(("old", "later"), "OnlyInStore")
    assert states == {"web": "Changed", "password": "Changed", "new": "OnlyInMember", **missing}
    eventually(lambda: is_settled(prod.api) and east.get(CONFIG_MAPS, "later"), "writes resume")
    eventually(lambda: runs(east) == CHANGED, "the member observes the generations of the adopted copies")
    assert (word_in(east), east.pods()) == ("second", pods)
    assert word_in(prod.api) == "second"
    assert {one["metadata"]["name"]: one["spec"]["replicas"] for one in prod.api.items(DEPLOYMENTS)} == {
        "web": 5,
        "new": 1,
    }


@long_run
@pytest.mark.parametrize("mode", ["push", "pull"])
def test_store_copied_back_by_hand_is_noticed(prod, east, tmp_path, mode):
    with contextlib.ExitStack() as stack:
        if mode == "push":
            prod.join("east", east)
        else:  # the agent keeps running while the store is replaced
            invited = prod.json("join", "east", "--pull", "--image=", f"--kubeconfig={east.kubeconfig}")
            stack.enter_context(agent(tmp_path / "agent.log", east.kubeconfig, invited["arguments"]))
        deploy(prod.api, east)
        prod.run("stop", "prod")
        shutil.copytree(prod.folder / "data", tmp_path / "data")
        prod.run("init", "prod")
        change(prod.api, east)
        pods = east.pods()
        prod.run("stop", "prod")
        shutil.rmtree(prod.folder / "data")
        shutil.copytree(tmp_path / "data", prod.folder / "data")
        prod.run("init", "prod")

        wait_held(prod.api, "east")
        assert "federate recover" in prod.run("status")
        eventually(lambda: prod.json("recover")["held"] == ["east"], "the member can be read")
        assert (east.pods(), word_in(east)) == (pods, "second")

        prod.run("recover", "--overwrite", "--prune")
        eventually(lambda: runs(east) == {"web": ("1", 2), "old": ("1", 1)}, "the member is rolled back")
        eventually(lambda: word_in(east) == "first", "the Secret is rolled back")


@long_run
@pytest.mark.parametrize("choice", ["--adopt", "--overwrite"])
def test_empty_store_starts_from_what_runs(prod, east, west, choice):
    prod.join("east", east)
    prod.join("west", west)
    prod.run("cordon", "west")
    names = [f"app{number}" for number in range(4)]
    prod.api.create(*(deployment(name, replicas=1) for name in names))
    eventually(lambda: runs(east) == dict.fromkeys(names, ("1", 1)), "east runs everything")
    prod.run("uncordon", "west")
    deploy_later = deployment("web", replicas=4)
    prod.api.create(deploy_later, secret("first"))
    everything = dict.fromkeys(names, ("1", 1)) | {"web": ("1", 4)}
    eventually(lambda: runs(east, west) == everything and is_settled(prod.api), "both run their share")
    pods = east.pods(), west.pods()

    prod.run("destroy", "prod")
    prod.init()
    prod.join("east", east)
    prod.join("west", west)
    if choice == "--overwrite":
        prod.api.create(*(deployment(name, replicas=1) for name in names), deploy_later)
    wait_held(prod.api, "east", "west")
    prod.run("recover", choice)

    eventually(lambda: is_settled(prod.api), "writes resume")
    eventually(lambda: runs(east, west) == everything, "the members observe the generations of the adopted copies")
    assert ((east.pods(), west.pods()), word_in(west)) == (pods, "first")
    assert prod.api.get(DEPLOYMENTS, "web")["spec"]["replicas"] == 4
    assert (prod.api.get(SECRETS, "password") is not None) == (choice == "--adopt")
    prod.run("stop", "prod")
    prod.run("init", "prod")
    prod.api.delete(DEPLOYMENTS, "web")
    eventually(lambda: "web" not in runs(east, west), "no hold returns after a restart")


@long_run
def test_second_federation_needs_take_over_and_a_backup_moves_to_another_host(prod, east, tmp_path):
    prod.join("east", east)
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "planted"}}
    prod.api.create(role, config_map("settings"))
    eventually(lambda: east.get(CONFIG_MAPS, "settings"), "the object arrives")
    file = prod.json("backup")["backup"]
    prod.run("stop", "prod")
    elsewhere = type(prod)(tmp_path / "other host")
    try:
        assert "--key-file" in elsewhere.run("restore", "prod", file, code=2)
        elsewhere.run("restore", "prod", file, "--key-file", key := prod.home / "federation-keys" / "prod.key")
        assert (elsewhere.home / "federation-keys" / "prod.key").read_text() == key.read_text()
        assert elsewhere.json("recover", "--adopt")["differences"] == []
        with operated(tmp_path / "stage", "stage") as stage:
            assert "is a member of federation prod" in stage.join("east", east, code=1)
            assert stage.api.items(CLUSTERS) == []
            elsewhere.api.create(config_map("still"))
            eventually(lambda: east.get(CONFIG_MAPS, "still"), "the first federation keeps its member")

            assert "loses access" in stage.join("east", east, "--take-over")
            wait_held(stage.api, "east")
            elsewhere.run("leave", "east", "--force")
            assert "planted. Apply your own" in stage.run("recover", "--adopt", "--yes", code=1)
            assert stage.json("recover", "--adopt", "--privileged")["resumed"] == ["east"]
    finally:
        elsewhere.run("stop", "prod")


@long_run
def test_evicted_claim_keeps_its_volume_is_listed_and_is_reused(prod, east, west):
    def volume(member):
        return (member.get(CLAIMS, "pages", "wiki") or {"spec": {}})["spec"].get("volumeName")

    def retained():
        return {(one["cluster"], one["name"], one["usedBy"]) for one in prod.json("retained", "list")["retained"]}

    prod.join("east", east)
    prod.join("west", west)
    prod.api.create_yaml(WIKI.replace("  placement:\n", "  placement:\n    volumes: AllowAny\n"))
    first = eventually(lambda: volume(east), "the claim is bound")
    prod.run("taint", "east", "maintenance:NoExecute")
    eventually(lambda: retained() == {("east", "pages", ""), ("east", "wiki", "")}, "the data stays")
    assert "persistentvolumeclaim/pages" in prod.run("retained", "list", "--cluster=east")

    prod.run("taint", "east", "maintenance-")
    eventually(lambda: retained() == {("west", "pages", "")}, "the workload returns")
    assert volume(east) == first
    assert "no retained" in prod.run("retained", "delete", "pvc/pages", "-n", "wiki", "--cluster=east", code=2)
    prod.run("retained", "delete", "pvc/pages", "-n", "wiki", "--cluster=west")
    eventually(lambda: west.get(CLAIMS, "pages", "wiki") is None, "the leftover is deleted")

    prod.api.delete(NAMESPACES, "wiki")
    eventually(lambda: east.get(NAMESPACES, "wiki") is None, "a user's deletion removes the data")
