"""The bucket's key is replaced and revoked under a fenced application that writes, and again after a theft."""

import itertools
import json
import time
from functools import partial
from unittest import mock

import pytest

from cluster.data.repositories.repository import KEY_ID
from federation.applications.command.keys.holders import encoded, values_of
from provisioner.runbooks.library import runbook
from tests.machines.conftest import Operator, operator as operator
from tests.s3_server import POLICY, add_user, minio_client
from tests.soak.guestbook import IN_NAMESPACE, IN_PARALLEL, PAGE, Guestbook, tutorial, wait_until, writing
from tests.tutorial_services import tutorial_services

pytestmark = pytest.mark.timeout(1500)
SECRET, SCHEDULE = "secret/guestbook-repository", "backupschedule/guestbook"


def test_no_pod_stops_and_no_backup_fails(operator: Operator, tmp_path) -> None:
    with (
        mock.patch("tests.soak.guestbook.tutorial_services", partial(tutorial_services, is_protected=True)),
        tutorial(operator, tmp_path, "keys", IN_PARALLEL) as guestbook,
    ):
        try:
            for heading in ("Create the federation", "Run the guestbook", "Protect it", "Give it a name"):
                print(guestbook.terminal.follow(PAGE, heading), flush=True)
            mc = minio_client(tmp_path, "http://{}:{}".format(*guestbook.bucket))
            (policy := tmp_path / "policy.json").write_text(POLICY.read_text().replace(":::backups", ":::protected"))
            keys = {name: add_user(mc, name, policy) for name in ("second", "third")}
            for name, key in keys.items():
                (tmp_path / f"{name}.env").write_text("".join(f"{entry}={value}\n" for entry, value in key.items()))
            names = replace_while_writing(guestbook, mc)
            replace_after_theft(guestbook, mc, keys["second"])
            assert guestbook.names(guestbook.west) >= names
            guestbook.wait_for_new_backup()
        except BaseException:
            print(guestbook.describe())
            raise


def key_in(site) -> str:
    return values_of(site.get(SECRET, IN_NAMESPACE))[KEY_ID]


def replace_while_writing(guestbook: Guestbook, mc) -> set[str]:
    east, terminal = guestbook.east, guestbook.terminal
    guestbook.federation.kubectl(
        "patch", SCHEDULE, IN_NAMESPACE, "--type=merge", '-p={"spec":{"schedule":"@every 20s"}}'
    )
    guestbook.names(east)
    guestbook.wait_for_fence(east)
    container, issued = east.database()["containerID"], key_in(east)
    assert issued.startswith("hanse-")
    assert "Limited" in terminal.run("federate bucket-keys --federation prod")
    assert "protected/guestbook/*" in terminal.run("federate bucket-keys --policy guestbook --federation prod")

    with writing(guestbook.tls, east.address) as writes:
        unfinished = terminal.run("federate bucket-keys --issue guestbook --timeout 0 --federation prod || true")
        assert f"Do not revoke {issued} yet." in " ".join(unfinished.split())
        output = terminal.run("export $(cat second.env); federate bucket-keys --replace --default --federation prod")
        mc("admin", "user", "remove", "store", "protected")
        print(output, flush=True)
        assert all(f"You can now revoke the key {old}." in output for old in ("protected", issued))
        terminal.run("federate stop prod")  # the lease now depends on the bucket
        count, now = len(writes), time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        wait_until(lambda: len(writes) > count + 40, "the application has outlasted its lease", 120)
        wait_until(lambda: east.get(SCHEDULE, IN_NAMESPACE)["status"]["lastBackup"]["time"] > now, "a new backup")
    pause = max(later.acknowledged - earlier.acknowledged for earlier, later in itertools.pairwise(writes))
    print(f"{len(writes)} writes, at most {pause:.1f} s apart", flush=True)
    assert [int(write.name.rpartition("x")[2]) for write in writes] == list(range(1, len(writes) + 1))
    assert east.database()["containerID"] == container
    journal = east.shell("journalctl -u kubelet -u lease-guard -o cat")
    assert [line for line in journal.splitlines() if "cannot renew the lease" in line or "has lapsed" in line] == []
    failures = "--field-selector=reason=Failed,involvedObject.kind=BackupSchedule"
    assert east.get("events", IN_NAMESPACE, failures)["items"] == []
    terminal.run("federate init prod")
    guestbook.wait_for_new_copy(guestbook.west)
    return {write.name for write in writes}


def replace_after_theft(guestbook: Guestbook, mc, shared: dict[str, str]) -> None:
    """The namespace has the federation's key, as after Hanse 0.4.0. Two steps of the runbook replace it."""
    patch = json.dumps({"data": encoded(shared)})
    guestbook.federation.kubectl("patch", SECRET, IN_NAMESPACE, "--type=merge", "--patch-file=/dev/stdin", stdin=patch)
    wait_until(lambda: key_in(guestbook.east) == "second", "east has the federation's key")
    assert "federate bucket-keys" in " ".join(guestbook.status().split())
    guestbook.terminal.run("FEDERATION=prod CLUSTER=east FOLDER=stolen")
    guestbook.terminal.run("install -D third.env stolen/federation-system/hanse-bucket.env")
    blocks = [block.commands for block in runbook("federation_member_stolen").mitigation]
    leave, replace = (next(each for each in blocks if word in each) for word in ("--stolen", "bucket-keys --replace"))
    print(output := guestbook.terminal.run(f"{leave}\n{replace}"), flush=True)
    assert "You can now revoke the key second." in output
    mc("admin", "user", "remove", "store", "second")
    assert key_in(guestbook.east) == "second" != key_in(guestbook.west)
