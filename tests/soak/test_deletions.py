"""A Helm release with two claims comes back after its namespace was deleted, and after `helm uninstall`. In order."""

import json
import time
from collections.abc import Iterator

import pytest

from tests.fakes.notification_receiver import Listener, listening
from tests.helm_programs import helm_program
from tests.machines.conftest import Operator, operator as operator
from tests.soak.guestbook import IN_NAMESPACE, IN_PARALLEL, Guestbook, described_on_failure, tutorial, visit, wait_until
from tests.soak.postgresql import IMAGE

pytestmark = pytest.mark.timeout(1200)
FILES = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: files}}
spec: {{storageClassName: instant, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 256Mi}}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: files}}
spec:
  strategy: {{type: Recreate}}
  selector: {{matchLabels: {{app: files}}}}
  template:
    metadata: {{labels: {{app: files}}}}
    spec:
      securityContext: {{runAsUser: 1001, fsGroup: 1001}}
      terminationGracePeriodSeconds: 1
      containers:
      - name: files
        image: {IMAGE}
        command: [sh, -c, 'echo "{{{{ .Release.Revision }}}}" >> /files/revisions; exec sleep 86400']
        volumeMounts: [{{name: files, mountPath: /files}}]
      volumes: [{{name: files, persistentVolumeClaim: {{claimName: files}}}}]
"""


@pytest.fixture(scope="module")
def guestbook(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guestbook]:
    folder = tmp_path_factory.mktemp("tutorial")
    with tutorial(operator, folder, "undo", IN_PARALLEL) as guestbook:
        (templates := folder / "chart" / "templates").mkdir(parents=True)
        (folder / "chart" / "Chart.yaml").write_text("{apiVersion: v2, name: guestbook, version: 1.0.0}")
        (templates / "guestbook.yaml").write_text((folder / "guestbook.yaml").read_text())
        (templates / "files.yaml").write_text(FILES)
        guestbook.deploy(f"{helm_program('4.3')} install guestbook ./chart -n guestbook")
        yield guestbook


@pytest.fixture(scope="module")
def receiver(guestbook: Guestbook) -> Iterator[Listener]:
    with listening() as listener:
        secret = ("secret", "generic", "hanse-notifications", f"--from-literal=webhook={listener.url}/hook")
        guestbook.federation.kubectl("create", "--namespace=federation-system", *secret)
        yield listener


@pytest.fixture(autouse=True)
def described(guestbook: Guestbook, request: pytest.FixtureRequest) -> Iterator[None]:
    with described_on_failure(guestbook, request.session):
        yield


def retained(guestbook: Guestbook, *arguments: str) -> str:
    done = guestbook.federate("retained", *arguments)
    print(f"{time.strftime('%X')} $ federate retained {' '.join(arguments)}\n{done.err}{done.out}")
    assert done.code == 0
    return done.out


def volumes(guestbook: Guestbook) -> dict[str, tuple[str, str]]:
    listed = (volume for site in (guestbook.east, guestbook.west) for volume in site.get("pv")["items"])
    return {
        volume["metadata"]["name"]: (volume["status"]["phase"], volume["spec"]["persistentVolumeReclaimPolicy"])
        for volume in listed
    }


def sign(guestbook: Guestbook, name: str) -> None:
    tls = guestbook.tls
    wait_until(lambda: name in (visit(tls, guestbook.east.address, name) or ()), f"{name} has signed")


def delete_namespace(guestbook: Guestbook) -> None:
    guestbook.federation.kubectl("delete", "namespace", "guestbook")
    for site in (guestbook.east, guestbook.west):
        wait_until(lambda site=site: not site.get("pvc", IN_NAMESPACE)["items"], f"{site.name} has no claim", 180)
    retained(guestbook, "list")


def restore_and_upgrade(guestbook: Guestbook) -> list[str]:
    """Return the revisions that have written to the second claim."""
    began = time.monotonic()
    output = retained(guestbook, "restore", "guestbook")
    returned = time.monotonic() - began
    guestbook.names(guestbook.east)
    print(f"The command took {returned:.0f} s, and the guestbook served after {time.monotonic() - began:.0f} s")
    guestbook.terminal.run(f"{helm_program('4.3')} upgrade guestbook ./chart -n guestbook --wait")
    assert "Note" not in output
    guestbook.east.kubectl("rollout", "status", "deployment/files", IN_NAMESPACE)
    return guestbook.east.kubectl("exec", "deployment/files", IN_NAMESPACE, "--", "cat", "/files/revisions").split()


def test_a_deleted_namespace_comes_back_with_one_command(guestbook: Guestbook, receiver: Listener) -> None:
    guestbook.wait_until_protected(guestbook.east)
    guestbook.wait_for_new_copy(guestbook.west)
    before = volumes(guestbook)
    sign(guestbook, "Ada")

    delete_namespace(guestbook)

    assert "federate retained restore deletion/guestbook-" in guestbook.status()
    wait_until(lambda: any("can be undone" in body["text"] for body in receiver.bodies()), "a message arrives", 120)
    kept = volumes(guestbook)

    revisions = restore_and_upgrade(guestbook)

    assert (revisions[0], revisions[-1]) == ("1", "2")
    assert guestbook.names(guestbook.east) == {"Ada"}
    guestbook.wait_for_new_copy(guestbook.west)
    guestbook.wait_until_protected(guestbook.east)
    print(guestbook.status())
    assert len(before) == 4
    assert kept == dict.fromkeys(before, ("Released", "Retain"))
    assert volumes(guestbook) == before
    # The policy does not select claims, so the standby can get an empty one before its Deployment is placed.
    left = json.loads(retained(guestbook, "list", "--json"))
    assert not left["deletions"]
    assert {(each["cluster"], each["name"]) for each in left["retained"]} <= {(guestbook.west.name, "files")}
    assert guestbook.summary("guestbook")["unmergedWrites"] == []


def test_an_uninstalled_release_comes_back(guestbook: Guestbook) -> None:
    sign(guestbook, "Grace")
    guestbook.terminal.run(f"{helm_program('4.3')} uninstall guestbook -n guestbook")
    wait_until(lambda: guestbook.east.try_kubectl("get", "pvc/files", IN_NAMESPACE).code, "the claim is deleted", 120)

    revisions = restore_and_upgrade(guestbook)

    assert (revisions[0], revisions[-1]) == ("1", "3")
    assert guestbook.names(guestbook.east) == {"Ada", "Grace"}
    guestbook.wait_for_new_copy(guestbook.west)
    guestbook.wait_until_protected(guestbook.east)


def test_discarding_a_deletion_frees_its_volumes(guestbook: Guestbook) -> None:
    delete_namespace(guestbook)
    (deletion,) = json.loads(retained(guestbook, "list", "--json"))["deletions"]

    retained(guestbook, "delete", deletion["name"], "--yes")

    wait_until(lambda: not volumes(guestbook), "no volume is left", 120)
    assert retained(guestbook, "list") == "No retained objects.\n"
