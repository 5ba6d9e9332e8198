"""The cloud-specific behaviour of commands."""

import contextlib
import dataclasses
import pathlib
from collections.abc import AsyncIterator

import pytest

from cluster.machinery.status_errors import ServiceUnavailable
from inventory.model import ClusterSpec, Provider
from inventory.sources.cloud import TYPE_LABEL, ZONE_LABEL, CloudSettings, cloud_cluster
from provisioner.actions.cluster import claim_volumes
from provisioner.actions.cluster.claim_volumes import Claimed, claimed, is_deletable
from provisioner.actions.cluster.cloud import _hosts_without_capacity, next_placement_record
from provisioner.actions.describe import ClusterOptions, DescribedCluster
from provisioner.actions.describe_cloud import cloud_settings
from provisioner.cli import lifecycle
from provisioner.cli.frame import ConnectionOptions
from provisioner.errors import InventoryError
from provisioner.journal import Journal
from provisioner.machines.aws.quotas import ADDRESSES, CPUS, VPCS, shortages
from provisioner.machines.cloud.driver import CapacityError, CloudError, Volume
from provisioner.machines.cloud.options import CloudOptions
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.choose_bastion import with_reachable_bastion
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord
from provisioner.transports.login import SshAccess

SETTINGS = CloudSettings(
    cluster_id="0",
    region="r",
    zones=("r-a", "r-b", "r-c"),
    instance_type="t3.medium",
    image="ami-1",
    addresses={"prod-1": "192.0.2.1", "prod-2": "192.0.2.2", "prod-3": "192.0.2.3"},
)
SPEC = cloud_cluster("prod", 5, SETTINGS, "/key")


def bastions(spec: ClusterSpec) -> set[str]:
    return {host.ssh.bastion for host in spec.hosts if not host.ssh.address}


def test_bastion_is_a_reachable_master_that_is_not_being_removed() -> None:
    dead = {"prod-2"}

    assert with_reachable_bastion(SPEC, answers=lambda _: True) is SPEC
    changed = with_reachable_bastion(SPEC, ["prod-1"], answers=lambda host: host.name not in dead)
    assert bastions(changed) == {"admin@192.0.2.3:22"}
    assert with_reachable_bastion(SPEC, answers=lambda _: False) is SPEC


def test_disks_are_deleted_only_if_they_certainly_belong_to_the_cluster() -> None:
    volumes = [
        {"spec": {"csi": {"volumeHandle": "vol-1"}, "persistentVolumeReclaimPolicy": "Delete",
                  "claimRef": {"namespace": "default", "name": "data"}}},
        {"spec": {"csi": {"volumeHandle": "vol-2"}, "persistentVolumeReclaimPolicy": "Retain"}},
        {"spec": {"hostPath": {"path": "/x"}}},
    ]  # fmt: skip
    known = claimed(volumes)

    assert known == {"vol-1": Claimed("default/data", False), "vol-2": Claimed("", True)}
    assert is_deletable(Volume("vol-1", 1), known)
    assert not is_deletable(Volume("vol-2", 1, is_owned=True), known)
    assert is_deletable(Volume("vol-3", 1, is_owned=True), known)
    assert not is_deletable(Volume("vol-4", 1), known)


async def test_claimed_disks_are_remembered_after_the_api_is_down(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = ClusterHome(tmp_path, "prod")
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    run = Run(spec=SPEC, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    home.make()
    (home.path / "admin.conf").touch()
    kept = {"spec": {"csi": {"volumeHandle": "vol-2"}, "persistentVolumeReclaimPolicy": "Retain"}}
    answers = iter([[kept]])

    class Api:
        async def list(self, _: object) -> dict[str, object]:
            for items in answers:
                return {"items": items}
            raise ServiceUnavailable("connection refused")

    @contextlib.asynccontextmanager
    async def client(_: Run) -> AsyncIterator[Api]:
        yield Api()

    monkeypatch.setattr(claim_volumes, "admin_client", client)
    for _ in ("it answers", "it went with its machines"):
        assert await claim_volumes.find_claimed(run) == {"vol-2": Claimed("", True)}


@pytest.mark.parametrize("made", [[], ["vpc"]])
def test_state_is_removed_if_no_resource_was_created(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, made: list[str]
) -> None:
    home, record = ClusterHome(tmp_path, "prod"), ClusterRecord(provider="aws", nodes=5, cloud=SETTINGS)

    def refuse(*_, **__):
        home.write_record(record)
        for name in made:
            Journal(home.journal).record_creation("cloud", name)
        raise CloudError("the account's quotas do not suffice", why="", next_step="")

    monkeypatch.setattr(lifecycle, "describe_options", lambda *_: DescribedCluster(SPEC, record))
    monkeypatch.setattr(lifecycle, "reconciling", refuse)
    monkeypatch.setattr(lifecycle, "_check_inventory", lambda *_: None)
    with pytest.raises(CloudError):
        lifecycle.reconcile(home, ClusterOptions(), JsonProgress(), ConnectionOptions())
    assert home.path.exists() == bool(made)


def test_aws_profile_can_be_changed_for_an_existing_cluster(tmp_path: pathlib.Path) -> None:
    home, known = ClusterHome(tmp_path, "prod"), ClusterRecord(provider="aws", nodes=5, cloud=SETTINGS)

    def profile(options: CloudOptions, provider: Provider = Provider.AWS) -> str:
        return cloud_settings(home, known, provider, options).profile

    assert profile(CloudOptions(profile="ops")) == "ops"
    assert profile(CloudOptions()) == SETTINGS.profile
    with pytest.raises(InventoryError, match="--aws-profile cannot be used with hetzner"):
        profile(CloudOptions(profile="ops"), Provider.HETZNER)


def test_all_quotas_that_are_too_low_are_named() -> None:
    needed, used = {VPCS: 1, ADDRESSES: 3, CPUS: 10}, {VPCS: 5, ADDRESSES: 3, CPUS: 0}

    messages = shortages(needed, used, {VPCS: 5, ADDRESSES: 5})

    assert [text.partition(":")[0] for text in messages] == ["VPCs", "Elastic IP addresses"]
    assert shortages(needed, used, {VPCS: 6, ADDRESSES: 6, CPUS: 10}) == []


def test_capacity_errors_are_detected_only_without_other_errors() -> None:
    crowded = CapacityError("x", why="", next_step="")
    crowded.machines = ("prod-4",)

    assert _hosts_without_capacity(ExceptionGroup("", [ExceptionGroup("", [crowded])])) == {"prod-4"}
    assert _hosts_without_capacity(ExceptionGroup("", [crowded, ValueError()])) == set()


def test_all_placements_are_tried_and_then_reset() -> None:
    settings = dataclasses.replace(SETTINGS, substitutes=("t3.large",))
    crowded = CapacityError("x", why="", next_step="")
    crowded.machines = ("prod-4",)
    record, tried = ClusterRecord(provider="aws", nodes=5, cloud=settings), []
    while True:
        spec = cloud_cluster("prod", 5, record.cloud, "/key")
        [host] = [host for host in spec.hosts if host.name == "prod-4"]
        tried.append((host.labels[ZONE_LABEL], host.labels[TYPE_LABEL]))
        record, is_full = next_placement_record(DescribedCluster(spec, record), crowded)
        if is_full:
            break

    assert tried == [(zone, kind) for zone in ("r-a", "r-b", "r-c") for kind in ("t3.medium", "t3.large")]
    assert record.cloud == settings
    assert next_placement_record(DescribedCluster(spec, record), ValueError()) is None


@pytest.mark.parametrize(("told", "deleted"), [({}, ["vol-1"]), (None, [])], ids=["the API answered", "it was dead"])
async def test_no_disk_is_deleted_if_reclaim_policies_are_unknown(
    tmp_path: pathlib.Path, told: dict[str, Claimed] | None, deleted: list[str]
) -> None:
    class Machines:
        def __init__(self) -> None:
            self.gone: list[str] = []

        def volumes(self, _: object) -> list[Volume]:
            return [Volume("vol-1", 1, is_owned=True)]

        def delete_volume(self, name: str, _: object) -> None:
            self.gone.append(name)

    home, machines = ClusterHome(tmp_path, "prod"), Machines()
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    run = Run(spec=SPEC, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())

    await claim_volumes.clean_up_volumes(run, machines, told, delete=True)

    assert machines.gone == deleted
