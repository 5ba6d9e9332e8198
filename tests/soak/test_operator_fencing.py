"""An operator runs the tutorial's database. No federated object names its Pod or its claim, and both are protected."""

import json
import pathlib
from collections.abc import Iterator

import pytest
import yaml

from cluster.machinery.timestamps import parse_time
from tests.machines.conftest import Operator, operator as operator
from tests.soak.guestbook import (
    IN_NAMESPACE,
    IN_PARALLEL,
    Guestbook,
    assert_no_more_lost_than_stated,
    blocked,
    described_on_failure,
    tutorial,
    wait_until,
    writing,
)
from tests.soak.postgresql import WITH_REDIS_AND_CURL
from tests.soak.repeating import repeating

pytestmark = pytest.mark.timeout(1200)
SELECTS_DATABASES = {"apiVersion: apps/v1, kind: StatefulSet": "apiVersion: example.com/v1, kind: Database"}
INSTALL = f"""
kubectl create namespace operators
kubectl -n operators create configmap templates --from-file=pod.json --from-file=claim.json
kubectl -n operators apply -f {pathlib.Path(__file__).with_name("operator.yaml")}
kubectl wait crd/databases.example.com --for=condition=Established
kubectl apply -f rule.yaml
kubectl -n guestbook apply --server-side -f operated.yaml
"""
RULE = """
apiVersion: federation.hanse.io/v1beta1
kind: KindRule
metadata: {name: databases.example.com}
spec:
  target: {group: example.com, kind: Database}
  stop: {annotation: example.com/hibernation, value: "on"}
"""


def write_manifests(folder: pathlib.Path) -> None:
    """Replace the guestbook's StatefulSet with a Database, and give its templates to the operator."""
    stateful_set, *others = yaml.safe_load_all((folder / "guestbook.yaml").read_text())
    pod, (claim,) = stateful_set["spec"]["template"], stateful_set["spec"]["volumeClaimTemplates"]
    (folder / "pod.json").write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", **pod}))
    (folder / "claim.json").write_text(json.dumps({"apiVersion": "v1", "kind": "PersistentVolumeClaim", **claim}))
    (folder / "rule.yaml").write_text(RULE)
    database = {"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "db"}}
    (folder / "operated.yaml").write_text(yaml.safe_dump_all([*others, database]))


def write_jobs(folder: pathlib.Path, database: dict) -> None:
    """Write two Jobs without labels and claims. `vacuum` belongs to the Database, and `local` to the member."""
    pod = json.loads((folder / "pod.json").read_text())["spec"]
    container = {
        key: value for key, value in pod["containers"][0].items() if key in ("name", "image", "securityContext")
    }
    spec = {"containers": [{**container, "command": ["sleep", "600"]}], "restartPolicy": "OnFailure"}
    spec |= {"securityContext": pod.get("securityContext", {}), "terminationGracePeriodSeconds": 1}
    job = {"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": spec}}}
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": database["metadata"]["uid"]}
    jobs = ({**job, "metadata": each} for each in ({"name": "vacuum", "ownerReferences": [owner]}, {"name": "local"}))
    (folder / "jobs.yaml").write_text(yaml.safe_dump_all(jobs))


@pytest.fixture
def guestbook(operator: Operator, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Guestbook]:
    with (
        tutorial(
            operator, tmp_path, "operated", SELECTS_DATABASES | IN_PARALLEL, layer=WITH_REDIS_AND_CURL
        ) as guestbook,
        described_on_failure(guestbook, request.session),
    ):
        write_manifests(tmp_path)
        yield guestbook


def test_an_operators_pod_is_fenced_in_a_partition_and_continues_in_the_standby(
    guestbook: Guestbook, tmp_path: pathlib.Path
) -> None:
    east, west = guestbook.east, guestbook.west

    def is_fenced() -> bool:
        reason = "-ojsonpath={.status.containerStatuses[0].state.waiting.reason}"
        return east.try_kubectl("get", "pod/db-0", IN_NAMESPACE, reason).out == "Fenced"

    def state_of(job: str) -> str:
        state = "-ojsonpath={.items[*].status.containerStatuses[0].state}"
        return east.kubectl("get", "pods", IN_NAMESPACE, f"--selector=batch.kubernetes.io/job-name={job}", state)

    guestbook.deploy(INSTALL)
    with writing(guestbook.tls, east.address, west.address) as writes:
        wait_until(lambda: writes, "the primary accepts writes")
        guestbook.wait_for_fence(east)
        guestbook.wait_for_new_copy(west)
        before = guestbook.wait_until_protected(east)
        print(guestbook.status())

        with blocked(east.network):
            wait_until(lambda: writes[-1].address == west.address, "the standby accepts writes")
            wait_until(lambda: guestbook.summary()["operation"] is None, "the failover has ended")
            after = guestbook.summary()
            guestbook.terminal.run("federate stop prod")  # so that nothing but the fence stops the old database

    assert_no_more_lost_than_stated(before, after, writes, guestbook.names(west))
    last_in_east = [write for write in writes if write.address == east.address][-1]
    wait_until(is_fenced, "the operator's Pod is fenced")
    assert last_in_east.acknowledged < parse_time(west.database()["state"]["running"]["startedAt"]).timestamp()
    east.kubectl("delete", "pod/db-0", IN_NAMESPACE)
    wait_until(is_fenced, "the operator's next Pod is fenced too")
    write_jobs(tmp_path, east.get("databases.example.com/db", IN_NAMESPACE))
    east.kubectl("create", IN_NAMESPACE, f"--filename={tmp_path}/jobs.yaml")
    wait_until(lambda: '"Fenced"' in state_of("vacuum"), "a Job that the federation has never seen is fenced")
    wait_until(lambda: '"running"' in state_of("local"), "the member's own Job runs")
    east.kubectl("delete", "job/local", IN_NAMESPACE)

    guestbook.terminal.run("federate init prod")
    wait_until(lambda: east.try_kubectl("get", "pod/db-0", IN_NAMESPACE).code, "the old Pod is deleted")
    guestbook.wait_until_protected(west)
    print(guestbook.status())
    assert "deletionTimestamp" not in east.get("persistentvolumeclaim/data-db-0", IN_NAMESPACE)["metadata"]

    def apply_again() -> None:
        for verb in ("diff", "apply"):
            guestbook.federation.kubectl(verb, "--server-side", IN_NAMESPACE, f"--filename={tmp_path}/operated.yaml")

    with repeating(apply_again, 10), writing(guestbook.tls, west.address) as writes:
        wait_until(lambda: writes, "the standby accepts writes")
        guestbook.terminal.run("federate data restore guestbook -n guestbook --cluster east --yes")
    assert {write.name for write in writes} <= guestbook.names(east)
