"""
A federation and its members of Hanse 0.6.0 are upgraded with a protected guestbook and an unfinished restore.
Then a site is lost.

tests/unit/federation/simulated/test_released_operations.py has the other stages and types of operations.
"""

import pathlib
from collections.abc import Iterator

import pytest

from tests.docs.guides import guide
from tests.machines.conftest import WEB, Operator, operator as operator
from tests.soak.guestbook import BY_HAND, Guestbook, wait_until, writing
from tests.soak.upgraded_guestbook import Upgrade, created_by

pytestmark = pytest.mark.timeout(1400)
RELEASED = "bd17b73f"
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
def upgrade(operator: Operator, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Upgrade]:
    with created_by(RELEASED, operator, tmp_path, request.session) as upgrade:
        yield upgrade


def operation(guestbook: Guestbook) -> dict:
    operations = guestbook.federation.get("dataoperations", "--namespace=notes")["items"]
    return next((entry.get("status") or {} for entry in operations if entry["spec"]["type"] == "Restore"), {})


def test_no_pod_restarts_the_operation_finishes_and_a_lost_site_is_survived(upgrade: Upgrade) -> None:
    guestbook = upgrade.guestbook
    east, west, terminal = guestbook.east, guestbook.west, guestbook.terminal
    terminal.follow(BY_HAND, "Create the class")
    guestbook.deploy()
    upgrade.mark_the_data()
    for block in guide(BY_HAND)["Set up backups and failover"]:
        terminal.run(block.replace("guestbook", "notes"))
    guestbook.federation.kubectl("apply", "--namespace=notes", "-f-", stdin=NOTES)
    guestbook.wait_for_fence(east)
    for namespace in ("guestbook", "notes"):
        guestbook.wait_until_protected(east, namespace)

    with writing(guestbook.tls, east.address, west.address) as writes:
        with upgrade.undisturbed(writes):
            terminal.run("kubectl -n notes annotate backupschedule notes federation.hanse.io/restore-in=west/1")
            wait_until(lambda: operation(guestbook).get("stage") == "Stopping", "the restore waits for the Pod")
            upgrade.upgrade_federation()
            assert operation(guestbook)["stage"] == "Stopping"
            east.kubectl(*IN_NOTES, "sh", "-c", "echo last > /data/note")
            east.try_kubectl(*IN_NOTES, "touch", "/may-stop")  # the container may end before the command

            wait_until(lambda: operation(guestbook).get("result"), "the restore has ended")
            assert operation(guestbook)["result"] == "Succeeded"
            wait_until(lambda: west.try_kubectl(*IN_NOTES, "cat", "/data/note").out == "last\n", "west has the note")
            guestbook.wait_for_new_copy(west)
            guestbook.wait_until_protected(east)

            upgrade.upgrade_members()
            guestbook.wait_until_protected(west, "notes")

        upgrade.lose_the_site(writes)
