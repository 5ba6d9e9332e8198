"""The operator's files for settings, settings that cannot change, and the reconciliation of labels and taints."""

import dataclasses
import gzip
import io
import json
import pathlib
import tarfile
import tomllib
from typing import Any

import pytest
import yaml

from cluster.machinery.patches import merge_patch
from inventory.kept_model import NOTHING_KEPT
from inventory.model import HostSpec
from inventory.settings.containerd import REGISTRY_LOGINS
from inventory.settings.service_accounts import service_account_flags
from inventory.topology import CONTROL_PLANE_TAINT
from provisioner.actions.adopt import read_hosts
from provisioner.actions.describe import ClusterOptions, DescribedCluster, describe_options, describe_record
from provisioner.actions.inventory_file import InventoryFile
from provisioner.errors import InventoryError
from provisioner.phases.join_nodes import not_ready
from provisioner.phases.operator_files import read_operator_files
from provisioner.phases.settings.image_archive import read_archive
from provisioner.phases.settings.images import architectures_by_image
from provisioner.phases.settings.node_metadata import node_change
from provisioner.state import ClusterHome
from tests.earlier_defaults import FIRST

HOST = HostSpec(name="a", address="192.0.2.1")


def describe(folder: pathlib.Path, **document: Any) -> DescribedCluster:
    text = yaml.safe_dump({"hosts": [{"name": HOST.name, "address": HOST.address}], **document})
    options = ClusterOptions(inventory=InventoryFile(text, str(folder / "cluster.yaml")))
    return describe_options(ClusterHome(folder / "home", "dev"), options)


def create(folder: pathlib.Path, **recorded: Any) -> None:
    ClusterHome(folder / "home", "dev").write_record(dataclasses.replace(describe(folder).record, **recorded))


def test_cluster_keeps_its_earlier_defaults_until_it_is_upgraded(tmp_path: pathlib.Path) -> None:
    assert describe(tmp_path).spec.kept == NOTHING_KEPT

    create(tmp_path, kept=FIRST)

    assert describe(tmp_path).spec.kept == FIRST


@pytest.mark.parametrize(
    "change",
    [
        {"network": {"service_cidr": "10.97.0.0/16"}},
        {"network": {"pod_cidr": "10.245.0.0/16"}},
        {"network": {"node_mask_size": 23}},
        {"network": {"domain": "other.local"}},
        {"network": {"pod_network": "none"}},
        {"data_directories": {"etcd": "/data/etcd"}},
    ],
)
def test_fixed_setting_can_change_only_until_the_cluster_runs(tmp_path: pathlib.Path, change: dict[str, Any]) -> None:
    create(tmp_path)
    describe(tmp_path, **change)
    create(tmp_path, quorum_formed=True)

    with pytest.raises(InventoryError, match="cannot change"):
        describe(tmp_path, **change)


def test_login_is_read_relative_to_the_inventory_with_a_bom_and_crlf(tmp_path: pathlib.Path) -> None:
    (tmp_path / "login").write_bytes('\ufeffuser:p:"a\\\r\n'.encode())

    files = read_operator_files(describe(tmp_path, registries={"docker.io": {"credentials": "login"}}).spec)

    configs = tomllib.loads(files[REGISTRY_LOGINS].decode())["plugins"]["io.containerd.grpc.v1.cri"]["registry"]
    assert configs == {"configs": {"registry-1.docker.io": {"auth": {"username": "user", "password": 'p:"a\\'}}}}


@pytest.mark.parametrize(
    ("document", "why"),
    [
        ({"registries": {"a.test": {"ca": "given"}}}, "no valid PEM certificate"),
        ({"registries": {"a.test": {"credentials": "given"}}}, "user:password"),
        ({"control_plane": {"audit": "given"}}, "not an audit Policy"),
        ({"control_plane": {"abac_policy": "given"}}, "line 1: invalid JSON"),
        ({"image_archives": ["given"]}, "not an image archive"),
        ({"files": [{"path": "/etc/a", "source": "missing"}]}, "No such file"),
    ],
)
def test_unusable_file_is_rejected_offline(tmp_path: pathlib.Path, document: dict[str, Any], why: str) -> None:
    (tmp_path / "given").write_text("hunter2")

    with pytest.raises(InventoryError, match=why) as raised:
        read_operator_files(describe(tmp_path, **document).spec)

    assert "hunter2" not in str(raised.value)


def test_compressed_docker_archive_is_read_with_full_image_names(tmp_path: pathlib.Path) -> None:
    manifest = json.dumps([{"RepoTags": ["app:1", "team/app:1", "localhost/app:1", "a.test:5000/app:1"]}]).encode()
    member, packed = tarfile.TarInfo("manifest.json"), io.BytesIO()
    member.size = len(manifest)
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.addfile(member, io.BytesIO(manifest))
    (tmp_path / "app.tgz").write_bytes(gzip.compress(packed.getvalue()))

    archive = read_archive(tmp_path / "app.tgz")

    assert archive.images == ("docker.io/library/app:1", "docker.io/team/app:1", "localhost/app:1", "a.test:5000/app:1")
    assert b"".join(archive.chunks()) == packed.getvalue()


def test_architectures_are_read_from_the_list_of_images() -> None:
    listing = (
        "REF TYPE DIGEST SIZE PLATFORMS LABELS\n"
        "a.test/linux/app:1 application/vnd.oci.image.index.v1+json sha256:1 1.0 MiB linux/amd64,linux/arm64/v8 - \n"
        "a.test/chart:1 application/vnd.oci.image.manifest.v1+json sha256:2 1.0 KiB - a=b \n"
    )

    assert architectures_by_image(listing) == {"a.test/linux/app:1": ["amd64", "arm64"], "a.test/chart:1": []}


def reconciled(node: dict[str, Any], host: HostSpec, previous: HostSpec | None = None) -> dict[str, Any]:
    result: dict[str, Any] = merge_patch.apply(node, node_change(node, host, previous).patch or {})
    assert node_change(result, host) == ([], None)
    return result


def test_only_labels_and_taints_from_the_inventory_are_removed() -> None:
    by_hand = {"key": "by-hand", "effect": "NoSchedule"}
    node = {"metadata": {"resourceVersion": "1", "labels": {"by-hand": "1"}}, "spec": {"taints": [by_hand]}}
    host = dataclasses.replace(HOST, labels={"role": ""}, taints=("db=1:NoSchedule", CONTROL_PLANE_TAINT))

    added = reconciled(node, host)
    removed = reconciled(added, HOST)

    assert added["metadata"]["labels"] == {"by-hand": "1", "role": ""}
    assert added["spec"]["taints"] == [by_hand, {"key": "db", "value": "1", "effect": "NoSchedule"}]
    assert (removed["metadata"]["labels"], removed["spec"]["taints"]) == ({"by-hand": "1"}, [by_hand])


def test_label_from_before_the_annotation_is_removed() -> None:
    node = {"metadata": {"resourceVersion": "1", "labels": {"old": "1"}}, "spec": {}}

    assert reconciled(node, HOST, dataclasses.replace(HOST, labels={"old": "1"}))["metadata"]["labels"] == {}


@pytest.mark.parametrize(("network", "waits"), [("none", False), ("vxlan", True)])
def test_provisioning_does_not_wait_for_the_operators_cni(tmp_path: pathlib.Path, network: str, waits: bool) -> None:
    spec = describe(tmp_path, network={"pod_network": network}).spec
    ready = {"type": "Ready", "status": "False", "message": "container runtime network not ready: NetworkReady=false"}
    nodes = [{"metadata": {"name": "a"}, "status": {"conditions": [ready]}}]

    assert bool(not_ready(spec, nodes)) is waits
    assert not_ready(spec, nodes, strict=True)
    assert not_ready(spec, [])


def test_earlier_issuers_stay_accepted_until_the_inventory_lists_the_accepted_ones(tmp_path):
    home, default = ClusterHome(tmp_path / "home", "dev"), "https://kubernetes.default.svc.cluster.local"

    def apply(**accounts):
        described = describe(tmp_path, control_plane={"service_accounts": accounts})
        home.write_record(described.record)
        flags = service_account_flags(described.spec)
        assert flags == service_account_flags(describe_record(home, home.read_record()))
        return flags

    assert apply() == {}
    assert apply(issuer="https://a.test/", audiences=["api"]) == {
        "service-account-issuer": default,
        "api-audiences": f"api,https://a.test/,{default}",
        "service-account-jwks-uri": "https://a.test/openid/v1/jwks",
    }
    for _ in range(2):
        assert apply(issuer="https://b.test")["service-account-issuer"] == f"{default},https://a.test/"
    assert apply()["service-account-issuer"] == "https://b.test,https://a.test/"
    assert apply(accepted_issuers=[]) == {}
    assert apply() == {}


def test_adoption_keeps_the_earlier_issuers(tmp_path):
    unit = b'--service-account-issuer=https://a.test "--service-account-issuer=https://b.test,https://c.test"'
    spec, files = describe(tmp_path).spec, {HOST.name: {"/etc/systemd/system/kube-apiserver.service": unit}}

    assert read_hosts.earlier_issuers(spec, files) == ("https://b.test", "https://c.test")
