"""
Create the stored data of a release, for the compatibility tests of later releases. Run it with that release:

    cd SOURCE-OF-THE-RELEASE && sudo .venv/bin/python …/make_data.py NAME OUT.tar.xz

NAME is the name of a temporary local cluster and federation. The archive contains:

    data/            the data directory of a single-process control plane
    objects.json     its objects as the API returned them, by collection and name
    home/            $HANSE_HOME with the cluster, an etcd snapshot, and the federation
"""

import base64
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import tarfile
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

BIN = Path(sys.executable).parent
LARGE = ("machines", "releases", "bundle")
"""Subdirectories of a cluster's state that are omitted because they can be recreated."""
BUSY = ("Review", "SigningRequest", "APIService", "Event", "Job", "LimitRange", "ResourceQuota", "WebhookConfiguration")
"""Kinds that are omitted because they expire or would block the objects that controllers create."""
HOME = "/srv/hanse"
"""The placeholder for $HANSE_HOME in the archived files."""
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
KEPT = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}, "data": {"text": "日本語 и ещё"}}
"""An object stored in the federation."""
TEXTS = ("", "a\r\nb\r\n", "  spaces  \n\n", "日本語 и ещё", "a: [1, 2]\n", "null", "1e3", "x" * 900)
SHIPS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "ships.fleet.example"},
    "spec": {
        "group": "fleet.example",
        "scope": "Namespaced",
        "names": {"plural": "ships", "singular": "ship", "kind": "Ship"},
        "versions": [
            {
                "name": "v1", "served": True, "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}  # fmt: skip


class Api:
    """A minimal client for a kubeconfig's server and user."""

    def __init__(self, kubeconfig: Path) -> None:
        config = json.loads(kubeconfig.read_text())
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
        self._url, self._token = cluster["server"], user["token"]
        self._trust = ssl.create_default_context(cadata=authority)

    def ask(self, path: str, body: Any = None) -> Any:
        """GET, or POST where there is a body."""
        login = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        request = urllib.request.Request(self._url + path, json.dumps(body).encode() if body else None, login)
        with urllib.request.urlopen(request, context=self._trust, timeout=30) as response:
            return json.load(response)

    def collection(self, obj: Any) -> str:
        """Return the collection path for the object's kind and namespace."""
        version = obj["apiVersion"]
        root = f"/api/{version}" if version == "v1" else f"/apis/{version}"
        served = self.ask(root)["resources"]
        [kind] = [one for one in served if one["kind"] == obj["kind"] and "/" not in one["name"]]
        where = f"/namespaces/{obj['metadata'].get('namespace', 'default')}" if kind["namespaced"] else ""
        return f"{root}{where}/{kind['name']}"


@contextmanager
def control_plane(data: Path) -> Iterator[Api]:
    """Run a single-process control plane for the duration of the block."""
    argv = [sys.executable, "-m", "cluster", f"--data-dir={data}", "--secure-port=0"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            if "ready" not in process.stdout.readline():
                raise SystemExit("the control plane does not start on that data; its message is above")
            yield Api(data / "kubeconfig")
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(30)


def objects() -> Iterator[Any]:
    """Yield one object of nearly every kind, then some with unusual content."""
    from tests.integration.badinput.kinds import valid_objects

    for one in valid_objects():
        if not one["kind"].endswith(BUSY):
            yield one
    for number, text in enumerate(TEXTS):
        name = {"name": f"text-{number}", "annotations": {"says": f"grüße №{number} 🚢"}}
        yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": name, "data": {"text": text}}
        secret = {"text": base64.b64encode(text.encode()).decode()}
        yield {"apiVersion": "v1", "kind": "Secret", "metadata": name, "data": secret}
    yield SHIPS
    for number in range(4):
        spec = {"tons": number, "captain": None, "cargo": [{"salt": 1.5}]}
        yield {"apiVersion": "fleet.example/v1", "kind": "Ship", "metadata": {"name": f"ship-{number}"}, "spec": spec}


def fill(data: Path) -> dict[str, Any]:
    """Create the objects and return them as the API serves them after a restart."""
    places = []
    with control_plane(data) as api:
        for one in objects():
            try:
                location = api.collection(one)
                api.ask(location, one)
            except (urllib.error.HTTPError, ValueError) as rejected:
                sys.stderr.write(f"left out: {one['kind']} {one['metadata']['name']}: {rejected}\n")
                continue
            places.append(f"{location}/{one['metadata']['name']}")
            if one is SHIPS:
                while not any(group["name"] == "fleet.example" for group in api.ask("/apis")["groups"]):
                    continue
    with control_plane(data) as api:
        return {location: api.ask(location) for location in places}


def run(*argv: str) -> None:
    sys.stderr.write(f"{' '.join(argv)}\n")
    subprocess.run([str(BIN / argv[0]), *argv[1:]], check=True, stdout=sys.stderr)


def keep(home: Path, part: str, target: Path) -> None:
    shutil.copytree(home / part, target / part, symlinks=True, ignore=shutil.ignore_patterns(*LARGE, "*.log", "*.sock"))


def make_cluster(name: str, home: Path, target: Path) -> None:
    try:
        run("provision", "cluster", name, "--nodes=2", "--no-merge")
        run("provision", "etcd", "snapshot", name)
        keep(home, f"clusters/{name}", target)
    finally:
        run("provision", "destroy", name)


def make_federation(name: str, home: Path, target: Path) -> None:
    try:
        run("federate", "init", name, "--dns-zone=fed.example.com", "--secure-port=17443", "--dns-port=10153")
        api = Api(home / "federations" / name / "kubeconfig")
        api.ask(
            CONFIG_MAPS,
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}, "data": {"text": TEXTS[3]}},
        )
        run("federate", "stop", name)
        keep(home, f"federations/{name}", target)
        description = target / "federations" / name / "federation.json"
        description.write_text(description.read_text().replace(str(home), HOME))
    finally:
        run("federate", "destroy", name)


def pack(scratch: Path, archive: Path) -> None:
    with tarfile.open(archive, "w:xz", preset=9) as tar:
        for part in sorted(scratch.iterdir()):
            tar.add(part, part.name, filter=_without_owner)


def _without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry


def main() -> None:
    name, archive = sys.argv[1], Path(sys.argv[2]).absolute()
    home = Path(os.environ["HANSE_HOME"])
    with tempfile.TemporaryDirectory(prefix="hanse-data-") as folder:
        scratch = Path(folder)
        found = fill(scratch / "data")
        (scratch / "objects.json").write_text(json.dumps(found, indent=0, ensure_ascii=False))
        make_cluster(name, home, scratch / "home")
        make_federation(name, home, scratch / "home")
        pack(scratch, archive)
    sys.stderr.write(f"{archive}: {len(found)} objects, {archive.stat().st_size} bytes\n")


if __name__ == "__main__":
    main()
