"""A site whose hosts are simulated. `provision` runs in this process."""

import contextlib
import copy
import datetime as dt
import importlib
import io
import os
import pkgutil
import shutil
import sys
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

import provisioner
from cluster.api.storage.local_volumes import host_of_volume
from cluster.client.kubeconfig import load_kubeconfig
from cluster.machinery.kubeconfig.credential_files import build_context
from cluster.machinery.patches import merge_patch
from cluster.machinery.timestamps import parse_time
from cluster.pki.validity import read_validity
from provisioner.bundle.files import record_import
from provisioner.cli import provision
from provisioner.execution import failpoints
from tests.operators.admission import POD_RESTRICTIONS
from tests.operators.simulated import api, releases, storage
from tests.operators.simulated.offsite import snapshot_and_upload
from tests.operators.simulated.seams import Bucket, simulating
from tests.operators.simulated.trust import Identity
from tests.operators.simulated.window import SimulatedWindow
from tests.operators.simulated.world import AUTHORIZED_KEYS, CLIENT_UNITS, ETCD_DATA, UNITS, Etcd, Host, Killed, World
from tests.operators.site import KILLED, Ability, Failpoint, Result, Site

SECRETS = "/api/v1/namespaces/default/secrets"
REVOKED_NODES = "/api/v1/namespaces/kube-system/configmaps/hanse-revoked-nodes"

# A module that is imported during a simulation would keep its replacements.
for _module in pkgutil.walk_packages(provisioner.__path__, "provisioner."):
    if _module.name.startswith(
        ("provisioner.cli.", "provisioner.actions.", "provisioner.phases.", "provisioner.machines.local")
    ):
        importlib.import_module(_module.name)


class _Kill:
    """
    Takes the place of the failpoints. This process must survive, so the run is unwound with an exception instead.

    Its handlers have no effect: the world rejects them, and the operator's files are put back as they were.
    """

    def __init__(self, world: World, home: Path, at: Failpoint, outages: Mapping[Failpoint, Host]) -> None:
        self._world, self._home, self._at, self._outages = world, home, at, outages
        self.reached: list[str] = []
        self.failpoint = ""
        self._files: dict[Path, bytes] = {}

    def reach(self, name: str) -> None:
        self.reached.append(name)
        if host := self._outages.get(name) or self._outages.get(len(self.reached)):
            host.power_off()
            self._world.changed()
            self.failpoint = f"(power lost at {name})"
        if self._at in (name, len(self.reached)) and not self._world.is_killed:
            self.failpoint, self._world.is_killed = name, True
            self._files = {path: path.read_bytes() for path in self._home.rglob("*") if path.is_file()}
        self._world.require_alive()

    def undo_handlers(self) -> None:
        for path in [path for path in self._home.rglob("*") if path.is_file() and path not in self._files]:
            path.unlink()
        for path, content in self._files.items():
            if not path.exists() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.touch(0o600)
                path.write_bytes(content)


class SimulatedSite(Site):
    cluster = "sim"
    bucket = "s3://states"

    def __init__(
        self, folder: Path, world: World, bucket: Bucket, *, makes_machines: bool, is_federation: bool = False
    ) -> None:
        self.folder, self._world, self.is_federation = folder, world, is_federation
        own = {Ability.MACHINES} if makes_machines else {Ability.EXISTING_HOSTS, Ability.BUCKET}
        self.abilities = frozenset(
            {*own, Ability.OFFSITE, Ability.CLOCKS, Ability.DESTROYING_HOSTS, Ability.TIMED_OUTAGES, Ability.DATABASES}
        )
        self.abilities |= {Ability.WINDOWS}
        self._bucket = bucket
        self.failpoints: list[str] = []
        """Those that the last command has reached."""
        self._outages: dict[Failpoint, Host] = {}
        self._numbers = iter(range(1, sys.maxsize))  # unlike itertools.count, it can be copied
        self._old_disks: list[tuple[str, Identity]] = []
        self._old_kubelets: list[tuple[str, dt.datetime]] = []
        """The name of each existing host that was lost, and when its kubelet's certificate was issued."""
        self._passphrase = folder / "passphrase"
        self._passphrase.touch(0o600)
        self._passphrase.write_text("a passphrase for the test\n")

    def provision(self, operator: int, arguments: Sequence[str], kill_at: Failpoint = 0) -> Result:
        world, home = self._world, self.home(operator)
        environment = {
            "HOME": str(home),
            "HANSE_HOME": str(home),
            "KUBECONFIG": str(home / "merged-kubeconfig"),
            "HANSE_STATE_PASSPHRASE_FILE": str(self._passphrase),
        }
        kill, stdout, stderr = _Kill(world, home, kill_at, self._outages), io.StringIO(), io.StringIO()
        self._outages, self.failpoints = {}, kill.reached
        try:
            with (
                mock.patch.dict(os.environ, environment),
                mock.patch.object(failpoints, "_FAILPOINTS", kill),
                contextlib.chdir(self.folder),  # an advised command may write a file
                contextlib.redirect_stdout(stdout),
                contextlib.redirect_stderr(stderr),
            ):
                provision.main(list(arguments), prog_name="provision")
        except SystemExit as end:
            exit_code = end.code
        except (Killed, BaseExceptionGroup, Exception):
            if not world.is_killed:
                raise
        assert not world.not_simulated, f"tests/operators/simulated/ must learn {world.not_simulated[0]}"
        assert not world.skew_violations, world.skew_violations[0]
        world.now += 1
        if world.is_killed:
            world.is_killed = False
            kill.undo_handlers()
            return Result(KILLED, "", kill.failpoint)
        return Result(exit_code, stdout.getvalue(), stderr.getvalue() + kill.failpoint)

    @contextlib.contextmanager
    def branch(self) -> Iterator[None]:
        """Put the hosts, the bucket and the operators' files back after the block."""
        parts = (self, self._world, self._bucket)
        states = copy.deepcopy([vars(part) for part in parts], {id(part): part for part in parts})
        saved = shutil.copytree(self.folder, self.folder.with_suffix(".saved"), symlinks=True)
        try:
            yield
        finally:
            shutil.rmtree(self.folder)
            saved.rename(self.folder)
            for part, state in zip(parts, states, strict=True):
                vars(part).update(state)

    def other_release(self, operator: int, digest: str = releases.OTHER) -> str:
        folder = self.home(operator) / "cache" / "imported"
        folder.mkdir(parents=True, exist_ok=True)
        record_import(releases.write_release(digest, folder))
        return digest

    def _request_each(self, operator: int, method: str, body: Any = None) -> Iterator[Any]:
        config = load_kubeconfig(self.state(operator) / "kubeconfig")
        for server in config.servers:
            response = api.request(self._world, time.time(), build_context(config), method, server + SECRETS, {}, body)
            assert response is not None, f"the operator's kubeconfig does not work with {server}"
            assert response[0] == 200, f"{server} responds with {response[1]}"
            yield response[1]

    def write_secret(self, operator: int, name: str, value: str) -> None:
        next(
            self._request_each(
                operator, "POST", {"metadata": {"namespace": "default", "name": name}, "data": {"value": value}}
            )
        )

    def read_secrets(self, operator: int) -> Mapping[str, str]:
        first, *others = self._request_each(operator, "GET")
        assert all(other == first for other in others), "the API servers have different Secrets"
        return {secret["metadata"]["name"]: secret["data"]["value"] for secret in first["items"]}

    def _stores(self) -> Iterator[Etcd]:
        """Return the store of each API server that works."""
        self._world.settle()
        masters = (host for host in self._world.hosts.values() if host.is_active("kube-apiserver"))
        return filter(None, map(self._world.storage_of, masters))

    def _store(self) -> Etcd:
        return next(self._stores())

    def add_database(self, name: str) -> None:
        storage.install(self._store(), name)

    def databases(self) -> Mapping[str, str]:
        volumes = storage.objects(self._store(), storage.VOLUMES).values()
        return {f"{storage.NAMESPACE}/{each['spec']['claimRef']['name']}": host_of_volume(each) for each in volumes}

    def data_faults(self) -> list[str]:
        return storage.faults(self._world, self._store())

    def fingerprint(self) -> Mapping[str, object]:
        for store in self._stores():
            storage.settle(self._world, store)
        values: dict[str, object] = {}
        for host in self._world.hosts.values():
            values |= {f"{host.name}:{path}": content for path, content in host.files.items()}
            values |= {f"{host.name}: {unit}": process.started for unit, process in host.processes.items()}
            values[f"{host.name}: power"] = host.is_on
            if member := self._world.member_on(host):
                values |= {path: storage.without_heartbeat(obj) for path, obj in member.etcd.objects.items()}
                values |= {"members": [other.id for other in member.etcd.members]}
        return values

    def hidden_faults(self, hosts: Sequence[str]) -> list[str]:
        world, faults = self._world, []
        for host in map(world.named, hosts):
            if "etcd" in host.processes:
                members = world.member_on(host).etcd.members
                idle = [member for member in members if member.is_learner or not world.host_of(member)]
                faults += [f"the etcd member at {member.address} does not vote" for member in idle]
                if (own := world.member_on(host)).peer_url != f"https://{host.address}:2380":
                    faults.append(f"etcd knows {host.name} as {own.peer_url}")
            faults += [
                f"{unit} on {host.name} was not restarted after a change"
                for unit, process in host.processes.items()
                if unit in host.wanted and process.unit_file != host.files.get(f"{UNITS}/{unit}.service")
            ]
        for host, identity in self._old_disks:
            members = [member for member in map(world.named, hosts) if "etcd" in member.processes]
            if any(world.etcd_accepts(m, identity) for m in members):
                faults.append(f"etcd accepts the certificate on the old disk of {host}")
        if store := next(self._stores(), None):
            revoked = store.objects.get(REVOKED_NODES, {}).get("data", {})
            faults += [
                f"the API accepts the certificate on the old disk of {host}"
                for host, issued in self._old_kubelets
                if host not in revoked or parse_time(revoked[host]) < issued
            ]
        if len(self.versions(hosts)) > 1:
            faults.append("the services have different Kubernetes versions")
        return faults

    def versions(self, hosts: Sequence[str]) -> set[str]:
        """Return the Kubernetes versions of the services that run on these hosts."""
        processes = [entry for host in hosts for entry in self._world.named(host).processes.items()]
        return {process.version for unit, process in processes if unit in ("kube-apiserver", *CLIENT_UNITS)}

    def offer_updates(self, hosts: Sequence[str]) -> SimulatedWindow:
        return SimulatedWindow(self._world, [self._world.named(host) for host in hosts])

    def new_host(self) -> dict[str, str]:
        number = next(self._numbers)
        host = self._world.add_host(f"host-{number}", f"127.8.0.{number}")
        host.key = f"key-{number}"
        return {"name": host.name, "address": host.address}

    def renumber(self, addresses: Mapping[str, str]) -> dict[str, str]:
        world = self._world
        hosts = [world.hosts.pop(world.named(name).address) for name in addresses]
        for host in hosts:
            host.power_off()
            host.address = addresses[host.name] or f"127.8.0.{next(self._numbers)}"
            world.hosts[host.address] = host
            host.power_on()
        world.changed()
        return {host.name: host.address for host in hosts}

    def reinstall(self, host: str, *, keeps_address: bool) -> str:
        old, number = self._world.named(host), next(self._numbers)
        self._old_disks.append((host, old.identity("etcd/peer")))
        self.destroy_host(host)
        new = self._world.add_host(host, old.address if keeps_address else f"127.8.0.{number}")
        new.key = f"key-{number}"
        return new.address

    def reinstall_around_etcd(self, host: str) -> None:
        machine = self._world.named(host)
        machine.power_off()
        machine.earlier_ca, machine.key = machine.pki("ca.crt").decode(), f"key-{next(self._numbers)}"
        kept = [AUTHORIZED_KEYS, *machine.below(ETCD_DATA)]
        machine.files = {path: content for path, content in machine.files.items() if path in kept}
        machine.power_on()
        self._world.changed()

    def set_peer_address(self, host: str, address: str) -> None:
        """Leave an old address in etcd's member list, as earlier releases did."""
        self._world.member_on(self._world.named(host)).address = address
        self._world.changed()

    def power_off(self, host: str) -> None:
        self._world.named(host).power_off()
        self._world.changed()

    def run_snapshot_timer(self, host: str) -> None:
        self._world.settle()
        assert snapshot_and_upload(self._world, self._world.named(host)), "the scheduled upload fails"

    def schedule_outage(self, host: str, at: Failpoint) -> None:
        self._outages[at] = self._world.named(host)

    def restrict_pods(self, kind: str) -> None:
        self._world.pod_denial = POD_RESTRICTIONS[kind].response

    def set_round_trip(self, seconds: float) -> None:
        self._world.round_trip = seconds

    def power_on(self) -> None:
        for host in self._world.hosts.values():
            host.power_on()
        self._world.changed()

    def erase_etcd(self, host: str) -> None:
        self._world.named(host).stop("etcd")
        self._world.named(host).remove(ETCD_DATA)
        self._world.changed()

    def unmount_etcd(self, host: str) -> None:
        machine = self._world.named(host)
        machine.unmounted_files = {path: machine.files[path] for path in machine.below(ETCD_DATA)}
        self.erase_etcd(host)

    def mount_disks(self) -> None:
        for host in self._world.hosts.values():
            host.files, host.unmounted_files = host.files | host.unmounted_files, {}
        self._world.changed()

    def existing_hosts(self) -> Sequence[str]:
        return [host.name for host in self._world.hosts.values()]

    def exposed_claims(self) -> Collection[str]:
        return self._world.exposed

    def delete_claim(self, name: str) -> None:
        store = self._store()
        del store.objects[f"{storage.CLAIMS}/{name}"]
        store.objects.pop(f"{storage.PODS}/{name.removeprefix('data-')}", None)
        storage.settle(self._world, store)

    def annotate_claim(self, name: str, key: str, value: str) -> None:
        store, path = self._store(), f"{storage.CLAIMS}/{name}"
        store.put(path, merge_patch.apply(store.objects[path], {"metadata": {"annotations": {key: value}}}))
        storage.settle(self._world, store)

    def destroy_host(self, host: str) -> None:
        certificate = self._world.named(host).pki("kubelet-client.crt")
        if certificate and Ability.EXISTING_HOSTS in self.abilities:
            self._old_kubelets.append((host, read_validity(certificate).issued_at))
        members = filter(None, map(self._world.member_on, self._world.hosts.values()))
        if newest := max((member.etcd for member in members), key=lambda etcd: etcd.revision, default=None):
            self._world.exposed |= storage.exposed_claims(newest, host)
        del self._world.hosts[self._world.named(host).address]
        if newest and not any(map(self._world.member_on, self._world.hosts.values())):
            self._world.forgotten |= storage.copied_volumes(newest)
        if last := max(self._world.etcd_clusters.values(), key=lambda etcd: etcd.revision, default=None):
            self._world.exposed |= storage.claims_without_files(self._world, last)
        self._world.changed()

    def skew_clock(self, host: str, seconds: float) -> None:
        if host:
            self._world.named(host).clock_skew = seconds
        else:
            self._world.operator_skew = seconds
        self._world.changed()

    def correct_clocks(self) -> None:
        for name in ("", *(host.name for host in self._world.hosts.values())):
            self.skew_clock(name, 0)


@contextlib.contextmanager
def simulated_site(folder: Path, *, makes_machines: bool, is_federation: bool = False) -> Iterator[SimulatedSite]:
    """`folder` must not exist. It is kept if the block fails."""
    folder.mkdir(parents=True)
    world = World()
    with simulating(world, bucket := Bucket(world), releases.write_release(releases.INSTALLED, folder)):
        yield SimulatedSite(folder, world, bucket, makes_machines=makes_machines, is_federation=is_federation)
    shutil.rmtree(folder)
