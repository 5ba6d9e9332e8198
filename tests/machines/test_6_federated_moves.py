"""Applications move with the files of their claims, also if the command or the federation's leader is killed."""

import json
import os
import pathlib
import re
import shlex
import subprocess
from collections.abc import Iterator

import pytest

from federation.trial import Trial, TrialError
from tests.helm_programs import helm_program
from tests.long_runs import long_run
from tests.machines.conftest import BIN, WEB, Kubectl, Operator, run
from tests.machines.federated import EAST, QUICK_FAILOVER, WEST, Answers, addresses, cut_off, federate, member, servers
from tests.waiting import eventually

CHART = pathlib.Path(__file__).parents[1] / "charts" / "shop"
THERE, BACK = ("--from=east", "--to=west"), ("--from=west", "--to=east")
COUNTER = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: counts}}
spec: {{storageClassName: local, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: counter}}
spec: {{type: NodePort, selector: {{app: counter}}, ports: [{{port: 80}}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: counter}}
spec:
  selector: {{matchLabels: {{app: counter}}}}
  template:
    metadata: {{labels: {{app: counter}}}}
    spec:
      terminationGracePeriodSeconds: 300
      containers:
      - name: counter
        image: "{WEB}"
        command:
        - sh
        - -c
        - |
          trap 'while [ -e /data/wait ]; do sleep 1; done; echo stop >>/data/log; exit' TERM
          echo start >>/data/log; sleep 9999 & wait
        readinessProbe: {{exec: {{command: [sh, -c, "tail -n1 /data/log | grep start"]}}, timeoutSeconds: 20}}
        volumeMounts: [{{name: counts, mountPath: /data}}]
      volumes: [{{name: counts, persistentVolumeClaim: {{claimName: counts}}}}]
"""
"""Its last write happens while it stops, and the file `wait` delays that."""


@pytest.fixture
def namespace(trial: Trial) -> Iterator[str]:
    """A namespace in east with the counter."""
    name, east = f"moved-{os.urandom(3).hex()}", member(trial, EAST)
    east.kubectl("create", "namespace", name)
    east.kubectl("apply", "-n", name, "-f", "-", stdin=COUNTER)
    east.kubectl("rollout", "status", "deployment/counter", "-n", name, "--timeout=120s")
    yield name
    for cluster in (trial, east, member(trial, WEST)):
        cluster.kubectl("delete", "namespace", name, "--ignore-not-found", "--wait=false")


def check_restarts(cluster: Kubectl, namespace: str, restarts: int) -> None:
    def log() -> list[str]:
        return cluster.try_kubectl("exec", "deployment/counter", "-n", namespace, "--", "cat", "/data/log").out.split()

    eventually(lambda: log() == ["start", "stop"] * restarts + ["start"], "the claim has every write", timeout=120)


def kill_at(trial: Trial, line: str, *arguments: str) -> tuple[str, str]:
    """Return the arguments with which kubectl finds the operation."""
    argv, printed = [BIN / "federate", *arguments, f"--federation={trial.name}"], ""
    environment = {**os.environ, "HANSE_HOME": str(trial.home)}
    with subprocess.Popen(argv, env=environment, stdout=subprocess.PIPE, text=True) as command:
        while line not in printed and (more := command.stdout.readline()):
            printed += more
        command.kill()
    assert line in printed
    return f"dataoperation/{re.search(r'move-[0-9a-f]{8}', printed)[0]}", "--namespace=federation-system"


def test_a_class_is_copied_to_another_member(trial: Trial) -> None:
    name, east, west = f"urgent-{os.urandom(3).hex()}", member(trial, EAST), member(trial, WEST)
    east.kubectl("create", "priorityclass", name, "--value=1000")

    assert f"Copied PriorityClass {name} to west." in federate(
        trial, "migrate", "move", f"priorityclass/{name}", "--copy", *THERE
    )

    assert west.kubectl("get", "priorityclass", name, "-o", "jsonpath={.value}") == "1000"
    for cluster in (east, west):
        cluster.kubectl("delete", "priorityclass", name)


def test_a_move_outlives_its_killed_command_and_dns_follows_the_data(trial: Trial, namespace: str) -> None:
    federate(trial, "migrate", "promote", "deployment/counter", "-n", namespace, "--cluster=east")
    move = ("migrate", "move", "deployment/counter", "-n", namespace, *THERE, "--with-data")

    operation = kill_at(trial, "Stopping the application", *move)
    done = ("--for=jsonpath={.status.result}=Succeeded", "--timeout=180s")
    trial.kubectl("wait", *operation, *done)
    print(trial.kubectl("get", *operation, "-o", "jsonpath={..log}"))

    check_restarts(member(trial, WEST), namespace, 1)
    answers = Answers(trial, servers(trial)[0], f"counter.{namespace}.{trial.name}.svc.{trial.zone}")
    eventually(lambda: answers.now() == {WEST.name}, "the name resolves to west")
    assert "persistentvolumeclaim/counts" in federate(trial, "retained", "list")


def test_a_workload_waits_for_its_data_and_the_command_in_the_status_moves_it(trial: Trial, operator: Operator) -> None:
    """The cluster with the data is first cut off, and then no longer selected."""
    name, regions = f"stays-{os.urandom(3).hex()}", {region.name: region for region in (EAST, WEST)}
    inside = f"--namespace={name}"

    def problem(kind: str) -> dict[str, str] | None:
        done = run([BIN / "federate", "status", trial.name, "--check", "--json"], env={**os.environ, **operator.env})
        found = next((each for each in json.loads(done.out)["problems"] if each["kind"] == kind), None)
        assert found is None or done.code != 0
        return found

    def select(*clusters: str) -> None:
        spec = {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}],
            "placement": {"clusterAffinity": {"clusterNames": clusters}},
            "failover": {"tolerationSeconds": 2},
        }
        trial.kubectl("apply", inside, "-f", "-", stdin=json.dumps({**QUICK_FAILOVER, "spec": spec}))

    trial.kubectl("create", "namespace", name)
    trial.kubectl("apply", inside, "-f", "-", stdin=COUNTER)
    trial.kubectl("rollout", "status", "deployment/counter", inside, "--timeout=120s")
    [home] = [each for each in regions if member(trial, regions[each]).get("pvc", inside)["items"]]
    [other] = regions.keys() - {home}
    select(home, other)

    api = json.loads(trial.kubectl("get", "cluster", home, "-o", "json"))["spec"]["serverAddressByClientCIDRs"]
    with cut_off(sorted({*addresses(trial, home), api[0]["serverAddress"].removeprefix("https://").partition(":")[0]})):
        waiting = eventually(lambda: problem("DataUnreachable"), "the status reports the wait", timeout=120)
        print(waiting)
        assert member(trial, regions[other]).get("deployments,pvc", inside)["items"] == []
    eventually(lambda: not problem("DataUnreachable") and len(trial.serving()) == 2, "it is back", timeout=120)

    select(other)
    command = eventually(lambda: problem("DataCannotMove"), "the status reports the wait")["command"]
    federate(trial, *shlex.split(command)[1:])

    check_restarts(member(trial, regions[other]), name, 1)
    assert problem("DataCannotMove") is None
    trial.kubectl("delete", "namespace", name, "--wait=false")


@long_run
def test_a_namespace_is_rolled_back_and_then_moves_there_and_back(trial: Trial, namespace: str) -> None:
    east, west = member(trial, EAST), member(trial, WEST)
    move = ("migrate", "move", f"namespace/{namespace}", "--with-data", "--privileged")

    def helm(cluster: Kubectl, verb: str, *values: str) -> None:
        argv = [str(helm_program("4.3")), verb, "shop", str(CHART), "-n", namespace, "--set=jobs=false", *values]
        done = run([*argv, "--wait"], env={"HOME": str(trial.home), "KUBECONFIG": str(cluster.kubeconfig)})
        assert done.code == 0, done.err + done.out

    helm(east, "install", "--set=replicas=1")
    assert json.loads(federate(trial, *move, *THERE, "--dry-run", "--json"))["blockers"] == []
    west.kubectl("create", "namespace", namespace)
    west.kubectl(
        "create", "quota", "one", "-n", namespace, "--hard=count/replicasets.apps=0"
    )  # the target cannot start
    kill_at(trial, "Starting the application", *move, *THERE)
    assert "back to east" in federate(trial, *move, *THERE, "--rollback")
    check_restarts(east, namespace, 1)
    west.kubectl("delete", "quota", "one", "-n", namespace)

    print(federate(trial, *move, *THERE))
    check_restarts(west, namespace, 2)
    print(federate(trial, *move, *BACK))
    check_restarts(east, namespace, 3)

    helm(east, "upgrade", "--set=replicas=2")
    assert [claim["status"]["phase"] for claim in east.get("pvc", "-n", namespace)["items"]] == ["Bound", "Bound"]
    for cluster in (east, west):
        cluster.kubectl("delete", "-f", str(CHART / "crds"))


@long_run
def test_a_move_to_a_member_in_pull_mode_survives_the_loss_of_the_leader(trial: Trial, namespace: str) -> None:
    east, west = member(trial, EAST), member(trial, WEST)

    def leave() -> None:
        federate(trial, "leave", WEST.name)
        west.kubectl("wait", "--for=delete", "--timeout=3m", "namespace/federation-system")

    def status() -> dict:
        try:
            stored = trial.kubectl("get", *operation, "-ojson", "--request-timeout=5s")
        except TrialError:  # the API's address is moving to another host
            return {}
        return json.loads(stored)["status"]

    leave()
    try:
        federate(trial, "join", WEST.name, "--pull", f"--kubeconfig={west.kubeconfig}")
        trial.kubectl("wait", "--for=condition=Ready", f"cluster/{WEST.name}", "--timeout=120s")
        federate(trial, "migrate", "promote", "deployment/counter", "-n", namespace, "--cluster=east")
        move = ("migrate", "move", "deployment/counter", "-n", namespace, *THERE, "--with-data")
        in_source = ("exec", east.kubectl("get", "pods", "-n", namespace, "-oname").strip(), "-n", namespace, "--")
        east.kubectl(*in_source, "touch", "/data/wait")
        operation = kill_at(trial, "Stopping the application", *move)
        leader = status()["move"]["host"]
        trial.provision("federation", "kill", trial.name, leader)
        try:
            east.try_kubectl(*in_source, "rm", "/data/wait")  # the container may exit before the command
            eventually(lambda: "result" in status(), "another leader ends the move", timeout=300)
            print(ended := status())
        finally:
            trial.provision("federation", "start", trial.name, leader)
        assert (ended["result"], ended["move"]["host"] != leader) == ("Succeeded", True)
        check_restarts(west, namespace, 1)
    finally:
        trial.kubectl("delete", "namespace", namespace, "--timeout=120s")
        leave()
        trial.join(WEST)
        trial.kubectl("wait", "--for=condition=Ready", f"cluster/{WEST.name}")
        federate(trial, "rebalance", "deployment/web")
