"""
The libvirt driver: a network, a storage pool, images and domains.

The UUID of each object is derived from the cluster's ID, which proves ownership. Each resource takes several commands.
They are ordered so that an interrupted creation is either invisible or lacks a part that `update` adds.
"""

import threading
import uuid
from collections.abc import Mapping, Sequence

from inventory.sources.cloud import CloudSettings
from provisioner.machines.cloud.driver import CloudError, CloudResource, ExistingResource, Leftover
from provisioner.machines.cloud.machines import MACHINE
from provisioner.machines.hypervisor.driver import HypervisorDriver
from provisioner.machines.hypervisor.images import image_file, short_checksum
from provisioner.machines.hypervisor.machine import VirtualMachine
from provisioner.machines.hypervisor.seed import seed_image
from provisioner.machines.libvirt import definitions
from provisioner.machines.libvirt.site import require_capacity, require_free_network
from provisioner.machines.libvirt.storage import Storage
from provisioner.machines.libvirt.virsh import STDIN, Virsh
from provisioner.machines.programs import require_package
from provisioner.machines.ssh_keys import ensure_operator_key
from provisioner.state import ClusterHome

NETWORK, STORAGE, IMAGE = "network", "storage", "image"
ACTIVE, AUTOSTART = "active", "autostart"
_COMMANDS = {NETWORK: "net", STORAGE: "pool"}
_COMPLETE = ".complete"
"""The suffix of an empty volume that marks a finished upload, because libvirt cannot rename volumes."""


class LibvirtDriver(HypervisorDriver):
    def __init__(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> None:
        require_package("pycdlib", "cannot create virtual machines", "libvirt")
        self._home, self._settings, self._options = home, settings, settings.provider_options
        self._virsh = Virsh(self._options["uri"])
        self._tag = settings.cluster_id[:8]
        self._name = f"{cluster}-{self._tag}"
        directory = f"{self._options['directory'].rstrip('/')}/{self._name}"
        self._storage = Storage(self._virsh, self._uuid(STORAGE), directory, f"{self._tag}-")
        # libvirt refuses to refresh a pool while it creates a volume, and sshd limits concurrent logins.
        self._lock = threading.RLock()

    @property
    def kinds(self) -> Sequence[str]:
        return (NETWORK, STORAGE, IMAGE, MACHINE)

    def _uuid(self, name: str) -> str:
        return str(uuid.uuid5(uuid.UUID(self._settings.cluster_id), name))

    def _is_listed(self, kind: str, *flags: str) -> bool:
        return self._uuid(kind) in self._virsh.uuids(f"{_COMMANDS[kind]}-list", *flags)

    def observe(self) -> dict[str, ExistingResource]:
        with self._lock:
            existing = self._domains()
            for kind in (STORAGE,) if "bridge" in self._options else (NETWORK, STORAGE):
                if self._is_listed(kind, "--autostart"):
                    existing[kind] = ExistingResource(self._uuid(kind), has=frozenset({ACTIVE, AUTOSTART}))
                elif self._is_listed(kind, "--all"):
                    existing[kind] = ExistingResource(self._uuid(kind), has=frozenset())
            for volume in self._volumes():
                if volume.endswith(_COMPLETE):
                    checksum = volume.removesuffix(_COMPLETE)
                    existing[f"{IMAGE}/{checksum}"] = ExistingResource(checksum)
            return existing

    def _volumes(self) -> set[str]:
        return self._storage.names() if self._is_listed(STORAGE) else set()

    def _domains(self) -> dict[str, ExistingResource]:
        """A paused domain counts as running, because it can continue at any time."""
        active, automatic = self._virsh.uuids("list"), self._virsh.uuids("list", "--all", "--autostart")
        domains = {}
        for line in self._virsh.run("list", "--all", "--uuid", "--name").splitlines():
            identifier, _, domain = line.strip().partition(" ")
            name = f"{MACHINE}/{domain.strip().removesuffix(f'-{self._tag}')}"
            if identifier == self._uuid(name):
                parts = frozenset({AUTOSTART} if identifier in automatic else ())
                domains[name] = ExistingResource(
                    identifier, "running" if identifier in active else "stopped", has=parts
                )
        return domains

    def check(self, cloud_resources: Sequence[CloudResource], existing: Mapping[str, ExistingResource]) -> None:
        if any(resource.kind == NETWORK for resource in cloud_resources):
            require_free_network(self._virsh, self._settings.network)
        machines = [resource.settings[MACHINE] for resource in cloud_resources if resource.kind == MACHINE]
        require_capacity(self._virsh, machines)

    def make(self, resource: CloudResource, existing: Mapping[str, ExistingResource], token: str) -> ExistingResource:
        identifier = self._uuid(resource.name)
        with self._lock:
            if resource.kind == IMAGE:
                return self._upload_image(resource.name.partition("/")[2], resource.settings[IMAGE])
            if resource.kind == NETWORK:
                xml = definitions.network_xml(self._name, identifier, self._settings.network, self._options["gateway"])
                self._virsh.run("net-define", STDIN, stdin=xml)
            elif resource.kind == STORAGE:
                xml = definitions.pool_xml(self._name, identifier, self._storage.directory)
                self._virsh.run("pool-define", STDIN, stdin=xml)
            elif identifier not in self._virsh.uuids("list", "--all"):
                self._define_domain(resource.settings[MACHINE], identifier)
            self.update(resource, existing)
        return ExistingResource(identifier)

    def _upload_image(self, checksum: str, image: str) -> ExistingResource:
        """`checksum` is that of the recorded image, whose name a successor takes."""
        if checksum + _COMPLETE not in self._storage.names():
            if checksum != short_checksum(image) and (disks := self._storage.overlays_of(f"{checksum}.qcow2")):
                raise CloudError(
                    f"the image {self._storage.path(checksum)}.qcow2 is missing, and is no longer published",
                    why=f"another build in its place would corrupt {', '.join(disks)}",
                    next_step=f"Copy it to {self._home.cache}/cloud-images/{checksum}.qcow2, or delete these disks.",
                )
            self._storage.upload(f"{checksum}.qcow2", image_file(image, self._home.cache))
            self._storage.create_empty(checksum + _COMPLETE)
        return ExistingResource(checksum)

    def _define_domain(self, machine: VirtualMachine, identifier: str) -> None:
        name, disk, seed = f"{machine.name}-{self._tag}", f"{machine.name}.qcow2", f"{machine.name}.iso"
        if disk in self._storage.names():
            raise CloudError(
                f"the domain {name} is missing, but its disk exists",
                why=f"{self._storage.path(disk)} may have data",
                next_step="Restore the domain under this name, or delete the disk with `virsh vol-delete`.",
            )
        self._storage.upload(seed, seed_image(machine, ensure_operator_key(self._home.ssh_key)))
        xml = definitions.domain_xml(
            machine,
            name=name,
            uuid=identifier,
            kvm=self._options["kvm"] == "true",
            disk=self._storage.path(disk),
            seed=self._storage.path(seed),
            interface=("bridge", self._options["bridge"]) if "bridge" in self._options else ("network", self._name),
        )
        self._virsh.run("define", STDIN, stdin=xml)

    def update(self, resource: CloudResource, existing: Mapping[str, ExistingResource]) -> None:
        with self._lock:
            if resource.kind != MACHINE:
                self._activate(resource.kind)
                self._virsh.run(f"{_COMMANDS[resource.kind]}-autostart", self._uuid(resource.name))
                return
            machine: VirtualMachine = resource.settings[MACHINE]
            if (disk := f"{machine.name}.qcow2") not in self._storage.names():
                self._storage.create_overlay(disk, f"{short_checksum(machine.image)}.qcow2", machine.disk_gib)
            self._virsh.run("autostart", self._uuid(resource.name))

    def _activate(self, kind: str) -> None:
        if not self._is_listed(kind):
            self._virsh.run(f"{_COMMANDS[kind]}-start", self._uuid(kind), *(["--build"] if kind == STORAGE else []))

    def start(self, machine: str) -> None:
        self._virsh.run("start", machine)

    def remove(self, name: str, existing: Mapping[str, ExistingResource]) -> None:
        kind, _, which = name.partition("/")
        with self._lock:
            if kind == MACHINE:
                self._remove_domain(which, self._uuid(name))
            elif kind == IMAGE:
                self._delete_volumes(which + _COMPLETE, f"{which}.qcow2")
            elif self._is_listed(kind, "--all"):
                if kind == STORAGE:
                    self._remove_directory()
                elif self._is_listed(NETWORK):
                    self._virsh.run("net-destroy", self._uuid(NETWORK))
                self._virsh.run(f"{_COMMANDS[kind]}-undefine", self._uuid(kind))

    def _remove_directory(self) -> None:
        """Raises CloudError if the directory has files that Hanse did not create."""
        try:
            self._activate(STORAGE)
        except CloudError as error:
            if "failed to create directory" in error.why or "cannot create path" in error.why:  # it does not exist
                return
            raise
        self._virsh.run("pool-refresh", self._uuid(STORAGE))
        self._storage.delete(*self._storage.names())
        if others := self._virsh.run("vol-list", self._uuid(STORAGE)).split():
            raise CloudError(
                f"the storage pool {self._name} is not empty",
                why=f"Hanse did not create {others[0]}",
                next_step=f"Move your files out of {self._storage.directory}, then run again.",
            )
        self._virsh.run("pool-destroy", self._uuid(STORAGE))
        self._virsh.run("pool-delete", self._uuid(STORAGE))

    def _remove_domain(self, host: str, identifier: str) -> None:
        if identifier in self._virsh.uuids("list"):
            self._virsh.run("destroy", identifier)
        self._delete_volumes(f"{host}.qcow2", f"{host}.iso")
        if identifier in self._virsh.uuids("list", "--all"):
            self._virsh.run("undefine", identifier, "--managed-save", "--snapshots-metadata", "--checkpoints-metadata")

    def _delete_volumes(self, *names: str) -> None:
        if self._is_listed(STORAGE, "--all"):
            self._activate(STORAGE)
            self._storage.delete(*names)

    def leftovers(self, existing: Mapping[str, ExistingResource]) -> Sequence[Leftover]:
        """Return the volumes of interrupted uploads, and of domains that someone else has deleted."""
        owners = {name.partition("/")[2] for name in existing}
        return [Leftover("volume", name) for name in sorted(self._volumes()) if name.rpartition(".")[0] not in owners]

    def remove_leftover(self, leftover: Leftover) -> None:
        self._delete_volumes(leftover.id)
