"""The application's keys delete all that they can in a bucket that follows the manual, and its site is lost."""

import json
from functools import partial
from unittest import mock

import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.s3_server import delete_all
from tests.soak.guestbook import FROM_BACKUPS, IN_NAMESPACE, IN_PARALLEL, Guestbook, tutorial, visit, wait_until
from tests.tutorial_services import tutorial_services

pytestmark = pytest.mark.timeout(1200)
REWIND = '(set -a; . ./repository.env; provision backup rewind -n guestbook --repository "$REPOSITORY" {})'


def test_the_application_recovers_after_a_rewind(operator: Operator, tmp_path) -> None:
    with (
        mock.patch("tests.soak.guestbook.tutorial_services", partial(tutorial_services, is_protected=True)),
        tutorial(operator, tmp_path, "emptied", FROM_BACKUPS | IN_PARALLEL) as guestbook,
    ):
        try:
            guestbook.deploy()
            lose_bucket_and_site(guestbook, tmp_path)
        except BaseException:
            print(guestbook.describe())
            raise


def lose_bucket_and_site(guestbook: Guestbook, folder) -> None:
    east, west, names = guestbook.east, guestbook.west, {"Ada", "Grace"}

    def schedule(site):
        return site.get("backupschedule/guestbook", IN_NAMESPACE)

    def protection(site):
        conditions = schedule(site).get("status", {}).get("conditions", ())
        return next((each for each in conditions if each["type"] == "VersionsProtected"), {})

    for name in names:
        wait_until(lambda name=name: name in (visit(guestbook.tls, east.address, name) or ()), f"{name} has signed")
    guestbook.wait_for_new_backup()
    guestbook.wait_for_fence(east)
    wait_until(lambda: protection(east), "the bucket was checked")
    assert protection(east)["reason"] == "Protected", protection(east)
    # Otherwise the next backup would begin a new repository, from which the application recovers without a rewind.
    rarely = '-p={"spec":{"schedule":"@every 24h"}}'
    guestbook.federation.kubectl("patch", "backupschedule/guestbook", IN_NAMESPACE, "--type=merge", rarely)
    wait_until(lambda: schedule(east)["spec"]["schedule"] == "@every 24h", "east takes no more backups")
    wait_until(
        lambda: "hanse-backup\n" not in east.kubectl("get", "leases", IN_NAMESPACE, "-oname") + "\n", "none runs"
    )
    wait_until(lambda: guestbook.summary().get("state") == "Protected", "the application is Protected")
    assert "BackupsDestructible" not in str(guestbook.summary()["warnings"])

    variables = dict(line.split("=", 1) for line in (folder / "repository.env").read_text().splitlines())
    keys = {name: variables[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    delete_all("http://{}:{}".format(*guestbook.bucket), keys, "protected")
    guestbook.terminal.run("provision machines kill east east-1")
    wait_until(lambda: "there is no repository" in guestbook.status(), "the failover finds no backup")
    print(guestbook.status())

    print(guestbook.terminal.run(REWIND.format("")))
    losses = json.loads(guestbook.terminal.run(REWIND.format("--json")).splitlines()[-1])["losses"]
    [deletion] = (loss for loss in losses if loss["config"])
    print(guestbook.terminal.run(REWIND.format(f"--at {deletion['from']}")))

    assert guestbook.names(west) >= names
    wait_until(lambda: protection(west).get("reason") == "Protected", "west has backed up, and checked the bucket")
    conditions = {each["type"]: each["status"] for each in schedule(west)["status"]["conditions"]}
    assert {conditions[name] for name in ("Ready", "Continuous", "Current", "RepositoryIntact")} == {"True"}
    print(guestbook.status())
