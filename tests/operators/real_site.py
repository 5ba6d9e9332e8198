"""A site with local machines. `provision` runs as a process, and a kill is SIGKILL."""

import base64
import contextlib
import hashlib
import json
import shutil
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from provisioner.execution import failpoints
from tests.machines.conftest import run
from tests.machines.separate_operators import Person
from tests.operators.admission import POD_RESTRICTIONS
from tests.operators.site import Ability, Failpoint, Result, Site

_INSTALLED = ("etc/kubernetes", "etc/systemd/system")


class RealSite(Site):
    """The machines share this machine's clock, and only the operator who created them can manage them."""

    abilities = frozenset({Ability.MACHINES})

    def __init__(self, folder: Path, cluster: str) -> None:
        self.folder, self.cluster = folder, cluster

    def _person(self, operator: int = 0) -> Person:
        return Person(self.home(operator), self.cluster, {})

    def provision(self, operator: int, arguments: Sequence[str], kill_at: Failpoint = 0) -> Result:
        place = kill_at if isinstance(kill_at, str) else f"#{kill_at}"
        done = self._person(operator).try_provision(*arguments, **{failpoints.VARIABLE: f"{place}=kill"})
        return Result(done.code, done.out, done.err)

    def other_release(self, operator: int) -> str:
        return self._person(operator).import_release(self.folder, "other", "another release\n")

    def write_secret(self, operator: int, name: str, value: str) -> None:
        self._person(operator).kubectl("create", "secret", "generic", name, f"--from-literal=value={value}")

    def read_secrets(self, operator: int) -> Mapping[str, str]:
        listed = self._person(operator).get("secrets")["items"]
        return {secret["metadata"]["name"]: base64.b64decode(secret["data"]["value"]).decode() for secret in listed}

    def fingerprint(self) -> Mapping[str, object]:
        paths = [path for folder in _INSTALLED for path in self.state(0).glob(f"machines/*/root/{folder}/**/*")]
        files = [path for path in paths if path.is_file() and not path.is_symlink() and not path.name.startswith(".")]
        return {str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}

    def restrict_pods(self, kind: str) -> None:
        for obj in POD_RESTRICTIONS[kind].objects:
            self._person().kubectl("apply", "-f", "-", stdin=json.dumps(obj))

    def power_off(self, host: str) -> None:
        self._person().provision("machines", "kill", self.cluster, host)

    def erase_etcd(self, host: str) -> None:
        status = json.loads(self._person().try_provision("status", self.cluster, "--json").out)
        [address] = [entry["address"] for entry in status["hosts"] if entry["name"] == host]
        state = self.state(0)
        ssh = ["ssh", "-i", str(state / "ssh" / "id_ed25519"), f"-oUserKnownHostsFile={state / 'known_hosts'}"]
        done = run([*ssh, f"root@{address}", "systemctl stop etcd && rm -r /var/lib/etcd/member"])
        assert done.code == 0, done.err

    def destroy(self) -> None:
        if (self.state(0) / "cluster.json").exists():
            self._person().provision("destroy", self.cluster, "--purge")
        shutil.rmtree(self.folder, ignore_errors=True)


@contextlib.contextmanager
def real_site(home: Path, cluster: str) -> Iterator[RealSite]:
    """The operator has an empty state, and the cache of the $HANSE_HOME `home`."""
    site = RealSite(home / f"{cluster}-site", cluster)
    site.destroy()  # the remains of an interrupted test
    (home / "cache").mkdir(exist_ok=True)
    site.home(0).mkdir(parents=True)
    (site.home(0) / "cache").symlink_to(home / "cache")
    try:
        yield site
    finally:
        site.destroy()
