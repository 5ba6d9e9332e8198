"""A database, a backup controller and a node autoscaler for a fake member. A volume is the sequence of its writes."""

import asyncio
from dataclasses import dataclass, field

import msgspec

from cluster.api import resources
from cluster.api.node_pools import autoscaler_status
from cluster.api.resources import Resource
from cluster.backups.kinds import CLAIMS, RESTORES, SCHEDULES
from cluster.machinery.objects import Object
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.fakes.virtual_time import stamp
from tests.federations.templates import STORAGE

NAMESPACE, NAME, CLAIM = "shop", "db", "data-db-0"
POOL = {"name": "spare", "maxNodes": 1, "labels": {"pool": "spare"}, "allocatable": {"cpu": "4", "memory": "8Gi"}}
DISK = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/disk"}}
BACKUP_SECONDS, RESTORE_SECONDS, BOOT_SECONDS = 10, 4, 8
Volume = tuple[str, ...]


@dataclass(frozen=True)
class Backup:
    origin: str
    """Empty for the files that a restore replaced."""
    volume: Volume
    summary: Object


@dataclass
class Site:
    member: FakeMember
    repository: list[Backup]
    has_power: bool = True
    takes_backups: bool = True
    publishes_pool: bool = False
    written: set[str] = field(default_factory=set)
    last_backup: Volume = ()
    _disks: dict[str, list[str]] = field(default_factory=dict)
    _backed_up_at: float = 0
    _booting: int = 0
    _restores: dict[str, int] = field(default_factory=dict)

    @property
    def has_database(self) -> bool:
        database = self.member.get(STATEFUL_SETS, NAME, NAMESPACE)
        return database is not None and database["spec"]["replicas"] > 0

    @property
    def volume(self) -> Volume:
        return tuple(self.disk())

    def disk(self, name: str = CLAIM) -> list[str]:
        claim = self.member.get(CLAIMS, name, NAMESPACE)
        return self._disks.setdefault(claim["spec"].get("volumeName", claim["metadata"]["uid"]), []) if claim else []

    def kept_writes(self) -> set[str]:
        return {write for claim in self.member.objects(CLAIMS) for write in self.disk(claim["metadata"]["name"])}

    def tick(self) -> None:
        """Run for a second."""
        now = asyncio.get_running_loop().time()
        if self.publishes_pool and int(now) % 60 == 0:
            self.publish_pool()
        self._bind_claims()
        restores = self.member.objects(RESTORES)
        unfinished = [restore for restore in restores if restore.get("status", {}).get("phase") != "Completed"]
        if not self.member.objects(resources.NODES):
            self._booting += bool(unfinished or self.has_database or self.volume)
            if self._booting == BOOT_SECONDS:
                self._add_node()
            return
        if self.has_database:
            self._create_claim()
            self.disk().append(f"{self.member.name} {now:.0f}")
            self.written.add(self.volume[-1])
        for restore in unfinished:
            self._set_status(RESTORES, restore, self._restore(restore))
        if self.takes_backups and self.volume and not unfinished:
            for schedule in self.member.objects(SCHEDULES):
                origin = schedule["spec"].get("origin", self.member.name)
                if origin != schedule.get("status", {}).get("origin") or now >= self._backed_up_at + BACKUP_SECONDS:
                    self._backed_up_at, self.last_backup = now, self.volume
                    self._set_status(SCHEDULES, schedule, {"origin": origin, "lastBackup": self._back_up(origin)})

    def publish_pool(self) -> None:
        self.publishes_pool = True
        metadata = {"name": autoscaler_status.NAME, "namespace": autoscaler_status.NAMESPACE}
        self._put(resources.CONFIG_MAPS, metadata, data={autoscaler_status.POOLS: msgspec.json.encode([POOL]).decode()})
        self._put(resources.LEASES, metadata, spec={"renewTime": stamp().replace("Z", ".000000Z")})

    def _back_up(self, origin: str) -> Object:
        summary = {"name": f"backup-{len(self.repository)}", "time": stamp(), "claims": [CLAIM]}
        self.repository.append(Backup(origin, self.volume, summary))
        return summary

    def _restore(self, restore: Object) -> Object:
        spec, uid = restore["spec"], restore["metadata"]["uid"]
        self._restores[uid] = self._restores.get(uid, 0) + 1
        if self._restores[uid] < RESTORE_SECONDS:
            return {"phase": "Running"}
        matching = [
            backup
            for backup in self.repository
            if backup.origin and spec.get("origin") in (None, backup.origin)
            if spec.get("backup") in (None, backup.summary["name"])
        ]
        if not matching:
            return {"phase": "Failed", "reason": "NoBackup", "message": "there is no backup"}
        if self.has_database or (self.volume and spec.get("existingData") != "BackUp"):
            return {"phase": "Failed", "reason": "ClaimInUse" if self.has_database else "ExistingData"}
        saved = {"previousData": self._back_up("")["name"]} if self.volume else {}
        self._create_claim()
        self.disk()[:] = self.last_backup = matching[-1].volume
        return {"phase": "Completed", "backup": matching[-1].summary, **saved}

    def _create_claim(self) -> None:
        if self.member.get(CLAIMS, CLAIM, NAMESPACE) is None:
            self._put(CLAIMS, {"name": CLAIM, "namespace": NAMESPACE, "labels": {"app": NAME}}, spec=dict(STORAGE))
            self._bind_claims()

    def _bind_claims(self) -> None:
        for claim in self.member.objects(CLAIMS):
            name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
            if "volumeName" not in claim["spec"]:
                reference = {"name": name, "namespace": NAMESPACE, "uid": uid}
                self._put(resources.named("persistentvolumes"), {"name": uid}, spec={**DISK, "claimRef": reference})
                self.member.put(CLAIMS, {**claim, "spec": {**claim["spec"], "volumeName": uid}})
            self._set_status(CLAIMS, self.member.get(CLAIMS, name, NAMESPACE), {"phase": "Bound"})

    def _add_node(self) -> None:
        self._put(resources.NODES, {"name": "worker", "labels": POOL["labels"]})
        status = {"allocatable": {**POOL["allocatable"], "pods": "110"}}
        status["conditions"] = [{"type": "Ready", "status": "True"}]
        self._set_status(resources.NODES, self.member.get(resources.NODES, "worker"), status)

    def _put(self, kind: Resource, metadata: Object, **fields: object) -> None:
        self.member.put(kind, {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": dict(metadata), **fields})

    def _set_status(self, kind: Resource, obj: Object, status: Object) -> None:
        if obj.get("status") != status:
            self.member.put_status(kind, {**obj, "status": status})
