"""One attribute defines a setting for the loader, the schema, the flags and the checks of a change."""

import dataclasses
from typing import Annotated

import pytest

from inventory.ansible_export import cluster_variables
from inventory.field import Change, build, fields_of, flags_of, setting
from inventory.load import checked_section, load_cluster
from inventory.model import BgpRouter, EtcdSettings, NetworkSettings, PodNetwork
from inventory.node_settings_model import NodeSettings
from inventory.settings.export import settings_variable
from inventory.settings_model import PLANE, ClusterSettings
from provisioner.actions.immutable_fields import reject_immutable_changes
from provisioner.actions.settings.roll_out import with_settings_of
from provisioner.errors import InventoryError
from provisioner.state import ClusterHome

SPEC = dataclasses.replace(load_cluster("hosts: [{name: a, address: 192.0.2.1}]", "f"), quorum_formed=True)


@dataclasses.dataclass(frozen=True, kw_only=True)
class Extended(EtcdSettings):
    depth: Annotated[int, setting("Depth.", minimum=1, maximum=9, flag="depth")] = 3
    mode: Annotated[PodNetwork, setting("Mode.", change=Change.FIXED)] = PodNetwork.VXLAN
    names: Annotated[tuple[str, ...], setting("Names.", flag="names")] = ()
    routers: Annotated[tuple[BgpRouter, ...], setting("Routers.")] = ()
    derived: int = 0


def test_attribute_gives_the_type_the_default_and_the_choices():
    known = fields_of(Extended)

    assert [(known[name].kind, known[name].default) for name in ("depth", "mode", "names", "routers")] == [
        ("integer", 3), ("string", "vxlan"), ("words", None), ("sections", None),
    ]  # fmt: skip
    assert known["routers"].section["asn"].required
    _, errors = checked_section({"depth": 10, "mode": "other", "derived": 1}, known)
    assert sorted(error.path for error in errors) == [("depth",), ("derived",), ("mode",)]


def test_value_reaches_the_dataclass_the_flags_and_the_templates():
    given = {"mode": "none", "names": ["a", "b"], "routers": [{"address": "192.0.2.9", "asn": 1}]}

    section = build(Extended, checked_section(given, fields_of(Extended))[0])

    assert section == Extended(mode=PodNetwork.NONE, names=("a", "b"), routers=(BgpRouter(address="192.0.2.9", asn=1),))
    assert flags_of(section) == {"depth": "3", "names": "a,b"}
    assert cluster_variables(dataclasses.replace(SPEC, etcd=section))["etcd_settings"]["depth"] == 3


def test_change_follows_the_definition(tmp_path):
    home = ClusterHome(tmp_path, "dev")
    current, deeper, other_mode = (
        dataclasses.replace(SPEC, etcd=Extended(**values)) for values in ({}, {"depth": 4}, {"mode": PodNetwork.NONE})
    )

    reject_immutable_changes(home, current, deeper)

    assert with_settings_of(deeper, current).etcd.depth == 4
    with pytest.raises(InventoryError, match=r"cannot change etcd\.mode"):
        reject_immutable_changes(home, current, other_mode)


@dataclasses.dataclass(frozen=True, kw_only=True)
class ExtendedNetwork(NetworkSettings):
    mtu: Annotated[int, setting("MTU.", variable="mtu")] = 1450


@dataclasses.dataclass(frozen=True, kw_only=True)
class ExtendedCluster(ClusterSettings):
    event_ttl: Annotated[str | None, setting("TTL.", flag="event-ttl", within=PLANE)] = None


@dataclasses.dataclass(frozen=True, kw_only=True)
class ExtendedNode(NodeSettings):
    modules: Annotated[tuple[str, ...], setting("Modules.", variable="modules")] = ()


def test_one_attribute_passes_a_value_to_a_template_or_the_api_server():
    host = dataclasses.replace(SPEC.hosts[0], settings=build(ExtendedNode, {"modules": ["nfs"]}))
    spec = dataclasses.replace(
        SPEC,
        network=build(ExtendedNetwork, {"mtu": 9000}),
        settings=build(ExtendedCluster, {"control_plane": {"event_ttl": "2h"}}),
    )

    variable = settings_variable(spec, host, str)

    assert cluster_variables(spec)["mtu"] == 9000
    assert variable["modules"] == ["nfs"]
    assert any("--event-ttl=2h" in flag for flag in variable["flags"]["apiserver"])
    unset = settings_variable(dataclasses.replace(SPEC, settings=ExtendedCluster()), host, str)
    assert unset["flags"] == settings_variable(SPEC, host, str)["flags"]
