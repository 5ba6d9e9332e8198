"""
A federation and its members of Hanse 0.3.0 are upgraded with a protected guestbook and an unfinished restore.
Then a site is lost.

tests/unit/federation/simulated/test_released_operations.py has the other stages and types of operations.
"""

import pathlib
import shutil
from collections.abc import Iterator

import pytest

from tests.docs.guides import guide
from tests.machines.conftest import BIN, WEB, Operator, operator as operator
from tests.machines.released_clusters import OldCluster, programs_of
from tests.soak.guestbook import (
    BY_HAND,
    IN_NAMESPACE,
    IN_PARALLEL,
    Guestbook,
    assert_no_more_lost_than_stated,
    described_on_failure,
    tutorial,
    wait_until,
    writing,
)
from tests.soak.postgresql import WITH_REDIS_AND_CURL

pytestmark = pytest.mark.timeout(1400)
RELEASED = "5048e4e1"
NOTES = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: notes}}
spec:
  selector: {{matchLabels: {{app: notes}}}}
  template:
    metadata: {{labels: {{app: notes}}}}
    spec:
      terminationGracePeriodSeconds: 3600
      containers:
      - name: notes
        image: "{WEB}"
        command: [sh, -c, "trap 'stopping=1' TERM; until [ -e /may-stop ] && [ $stopping ]; do sleep 1; done"]
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{storageClassName: instant, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 64Mi}}}}}}
"""
"""Its Pod does not end until the test lets it."""
IN_NOTES = ("exec", "notes-0", "--namespace=notes", "--")


@pytest.fixture
def old(operator: Operator) -> Iterator[OldCluster]:
    """An operator with the release's own cache, because each release deletes the layers of others."""
    old = OldCluster(pathlib.Path(f"{operator.home}-released"), operator.kubectl_binary)
    old.use_cache((operator.home / "cache").resolve().with_name(f"cache-{RELEASED}"))
    yield old
    shutil.rmtree(old.home)


@pytest.fixture
def guestbook(old: OldCluster, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Guestbook]:
    programs = programs_of(RELEASED, tmp_path)
    with (
        tutorial(old, tmp_path, "upgraded", IN_PARALLEL, layer=WITH_REDIS_AND_CURL, programs=programs) as guestbook,
        described_on_failure(guestbook, request.session),
    ):
        yield guestbook


def containers(guestbook: Guestbook) -> set[str]:
    pods = guestbook.east.get("pods", "--selector=app in (db, web)", IN_NAMESPACE)["items"]
    return {status["containerID"] for pod in pods for status in pod["status"]["containerStatuses"]}


def marker_births(guestbook: Guestbook) -> set[str]:
    """Return when the standby created the file `marker` of each copy. A copy that begins again creates a new file."""
    return set(guestbook.west.shell("find /var/lib/hanse/volumes -name marker -exec stat -c %W {} + || true").split())


def operation(guestbook: Guestbook) -> dict:
    operations = guestbook.federation.get("dataoperations", "--namespace=notes")["items"]
    return next((entry.get("status") or {} for entry in operations if entry["spec"]["type"] == "Restore"), {})


def test_no_pod_restarts_the_operation_finishes_and_a_lost_site_is_survived(
    guestbook: Guestbook, old: OldCluster, operator: Operator
) -> None:
    east, west, terminal = guestbook.east, guestbook.west, guestbook.terminal
    guestbook.deploy()
    (container,) = east.get("pod/db-0", IN_NAMESPACE)["spec"]["containers"]
    (volume,) = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "data"]
    east.kubectl("exec", "db-0", IN_NAMESPACE, "--", "touch", f"{volume}/marker")
    for block in guide(BY_HAND)["Set up backups and failover"]:
        terminal.run(block.replace("guestbook", "notes"))
    guestbook.federation.kubectl("apply", "--namespace=notes", "-f-", stdin=NOTES)
    guestbook.wait_for_fence(east)
    for namespace in ("guestbook", "notes"):
        guestbook.wait_until_protected(east, namespace)
    guestbook.wait_for_new_copy(west)
    before, release = containers(guestbook), east.shell("readlink /opt/hanse/current")
    (birth,) = marker_births(guestbook)

    with writing(guestbook.tls, east.address, west.address) as writes:
        terminal.run("kubectl -n notes annotate backupschedule notes federation.hanse.io/restore-in=west/1")
        wait_until(lambda: operation(guestbook).get("stage") == "Stopping", "the restore waits for the Pod")
        print(terminal.run(f"PATH={BIN}:$PATH; federate upgrade prod"))
        assert operation(guestbook)["stage"] == "Stopping"
        east.kubectl(*IN_NOTES, "sh", "-c", "echo last > /data/note")
        east.try_kubectl(*IN_NOTES, "touch", "/may-stop")  # the container may end before the command

        wait_until(lambda: operation(guestbook).get("result"), "the restore has ended")
        assert operation(guestbook)["result"] == "Succeeded"
        # A kubelet of 0.3.0 restarts a container that began to start before the fence arrived.
        wait_until(lambda: west.try_kubectl(*IN_NOTES, "cat", "/data/note").out == "last\n", "west has the note")
        guestbook.wait_for_new_copy(west)
        guestbook.wait_until_protected(east)

        old.use_cache(operator.home / "cache")
        for site in (west, east):
            old.must("upgrade", site.name)
            guestbook.wait_for_new_copy(west)
            guestbook.wait_until_protected(east)
        guestbook.wait_until_protected(west, "notes")

        print(guestbook.status())
        assert east.shell("readlink /opt/hanse/current") != release
        assert containers(guestbook) == before
        assert marker_births(guestbook) == {birth} != {"0"}
        assert {write.address for write in writes} == {east.address}
        assert {write.name for write in writes} <= guestbook.names(east)

        guestbook.wait_for_fence(east)
        predicted = guestbook.summary()
        old.must("machines", "kill", east.name, f"{east.name}-1")
        wait_until(lambda: writes[-1].address == west.address, "the standby accepts writes")

    assert "copyTime" in guestbook.data()["restored"]
    assert_no_more_lost_than_stated(predicted, guestbook.summary(), writes, guestbook.names(west))
