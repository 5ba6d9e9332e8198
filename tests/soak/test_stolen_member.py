"""Run the runbook for a stolen member on the tutorial's clusters, and then try everything that the member had."""

import asyncio
import base64
import contextlib
import dataclasses
import pathlib
from collections.abc import Iterator

import pytest

from cluster.api.resources import SECRETS
from cluster.client.kubeconfig import ClientConfig, load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ServiceUnavailable, Unauthorized
from cluster.snapshots.s3 import new_client
from federation.placement.secret_uses import NEEDED_IN
from tests.machines.conftest import BIN, Done, Kubectl, Operator, operator as operator, run, run_runbook
from tests.released_restic import released_restic
from tests.s3_server import ACCESS, BUCKET, SECOND_KEYS
from tests.soak.guestbook import FROM_BACKUPS, IN_NAMESPACE, PAGE, Guestbook, described_on_failure, tutorial, wait_until

pytestmark = pytest.mark.timeout(2400)


@pytest.fixture
def guestbook(operator: Operator, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Guestbook]:
    with (
        tutorial(operator, tmp_path, "stolen", FROM_BACKUPS) as guestbook,
        described_on_failure(guestbook, request.session),
    ):
        yield guestbook


def values(cluster: Kubectl, name: str) -> dict[str, str]:
    data = cluster.get("secret", name, IN_NAMESPACE)["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def logins_of(cluster: Kubectl) -> list[ClientConfig]:
    """Return the administrator's certificate and every token in the cluster."""
    own = load_kubeconfig(cluster.kubeconfig)
    tokens = [(secret.get("data") or {}).get("token") for secret in cluster.get("secrets", "-A")["items"]]
    decoded = [base64.b64decode(token).decode().strip() for token in tokens if token]
    return [own, *(ClientConfig(servers=own.servers, token=token) for token in decoded)]


async def read_secrets(login: ClientConfig, target: Kubectl) -> None:
    server = load_kubeconfig(target.kubeconfig)
    config = dataclasses.replace(login, servers=server.servers, ca_data=server.ca_data, ca_file=server.ca_file)
    async with ApiClient(config) as client:
        await client.list(SECRETS, limit=1)


def test_nothing_that_the_member_had_opens_anything_new(guestbook: Guestbook, tmp_path: pathlib.Path) -> None:
    east, west, federation = guestbook.east, guestbook.west, guestbook.federation
    guestbook.deploy()
    federation.kubectl("create", "secret", "generic", "dns", "--from-literal=token=old", IN_NAMESPACE)
    federation.kubectl("annotate", "secret", "dns", f"{NEEDED_IN}={east.name},{west.name}", IN_NAMESPACE)
    guestbook.terminal.follow(PAGE, "Sign the guestbook")
    guestbook.wait_for_new_backup()
    stolen, certificate, logins = values(east, "repository"), values(east, "web-tls"), logins_of(east)
    schedule = federation.get("backupschedule/guestbook", IN_NAMESPACE)
    old, backup = schedule["spec"]["repository"]["url"], schedule["status"]["lastBackup"]["name"]
    new, folder = f"{old}/second", tmp_path / "replacements"

    def recover() -> Done:
        variables = {"FEDERATION": guestbook.name, "CLUSTER": east.name, "FOLDER": str(folder)}
        done = run_runbook(guestbook.operator, "federation_member_stolen", **variables)
        print(done.out, done.err, flush=True)
        return done

    first = recover()
    assert "write the new values of Secret guestbook/db" in " ".join((first.out + first.err).split())
    listed = [line.split()[1:] for line in (folder / "secrets.txt").read_text().splitlines() if "guestbook" in line]
    contents = {"db": "other", "dns": "other", "repository": "repository", "web-tls": "certificate"}
    assert listed == [[name, content, "copy"] for name, content in contents.items()]
    replacement = {**SECOND_KEYS, "RESTIC_PASSWORD": "the second password", "RESTIC_REPOSITORY": new}
    (folder / "guestbook").mkdir()
    for name, entries in (("db", {}), ("dns", {"token": "new"}), ("repository", replacement)):
        (folder / f"guestbook/{name}.env").write_text("".join(f"{key}={value}\n" for key, value in entries.items()))
    assert recover().code == 0

    assert "Ada" in guestbook.names(west)
    assert values(west, "repository") == stolen | SECOND_KEYS
    wait_until(lambda: values(west, "dns") == {"token": "new"}, "the new token arrives", 60)
    assert values(east, "dns") == {"token": "old"}
    assert values(west, "web-tls")["tls.key"] != certificate["tls.key"] == values(east, "web-tls")["tls.key"]
    assert east.name not in guestbook.federate("dns", "status").out
    assert len(logins) > 1
    for target in (federation, west):
        asyncio.run(read_secrets(load_kubeconfig(target.kubeconfig), target))
        for login in logins:
            # A certificate of another CA can already fail in the handshake.
            with pytest.raises(Unauthorized if login.token else (Unauthorized, ServiceUnavailable)):
                asyncio.run(read_secrets(login, target))

    def restic(repository: str, keys: dict[str, str]) -> Done:
        argv = [str(released_restic(tmp_path)), f"--repo={repository}/guestbook", "--no-cache", "--no-lock"]
        return run([*argv, "snapshots"], env={**guestbook.operator.env, **keys}, timeout=120)

    # The old access keys were not even revoked.
    assert "origin=" in restic(old, stolen).out
    assert "origin=" in restic(new, replacement).out
    assert "wrong password" in restic(new, stolen).err

    # A key file has the master key, which a changed password would have left in use.
    with contextlib.closing(new_client("http://{}:{}".format(*guestbook.bucket), ACCESS)) as s3:
        for entry in s3.list_objects_v2(Bucket=BUCKET, Prefix="guestbook/keys/")["Contents"]:
            s3.copy_object(Bucket=BUCKET, Key=f"second/{entry['Key']}", CopySource=f"{BUCKET}/{entry['Key']}")
    assert "ciphertext verification failed" in restic(new, stolen).err

    # An old backup is restored with the old password and the new access keys.
    restore = (
        "backup",
        "restore",
        west.name,
        IN_NAMESPACE,
        f"--repository={old}",
        f"--backup={backup}",
        "--into=earlier",
    )
    done = run([str(BIN / "provision"), *restore], env={**guestbook.operator.env, **stolen, **SECOND_KEYS}, timeout=600)
    assert done.code == 0, done.err
