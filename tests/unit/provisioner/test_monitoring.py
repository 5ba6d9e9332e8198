"""A cluster's Prometheus: which host runs it, enabling and disabling it, and its status."""

import dataclasses
import pathlib

import pytest

from inventory.model import Role
from provisioner.actions.describe import ClusterOptions, describe_options, describe_record
from provisioner.actions.inventory_file import InventoryFile
from provisioner.actions.status.model import ClusterStatus
from provisioner.actions.status.text import status_lines
from provisioner.facts.host_facts import MONITORING_UNITS, NODE_EXPORTER_UNIT, UnitFacts, units_of
from provisioner.operations.prometheus_probe import Monitoring
from provisioner.phases.apply_addons import addons
from provisioner.plan import Observed, make_plan
from provisioner.state import ClusterHome, ClusterRecord

HOSTS = "hosts: [{name: a, address: 192.0.2.1}, {name: b, address: 192.0.2.2}]\n"


def described(home: ClusterHome, text: str = "", said: bool | None = None) -> ClusterRecord:
    """Return the record stored by `provision cluster`."""
    file = InventoryFile(text, "prod.yaml") if text else None
    record = describe_options(home, ClusterOptions(inventory=file, monitoring=said)).record
    home.write_record(record)
    return record


def test_monitoring_setting_is_kept_until_it_is_changed(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "prod")

    def is_on(record: ClusterRecord) -> bool:
        return describe_record(home, record).monitoring is not None

    assert not is_on(described(home, HOSTS))
    assert is_on(described(home, said=True))
    assert is_on(described(home))
    assert not is_on(described(home, HOSTS))
    assert is_on(described(home, HOSTS + "monitoring: true\n"))
    assert is_on(described(home))
    assert not is_on(described(home, said=False))
    assert not is_on(described(home, HOSTS + "monitoring: false\n"))
    own = describe_record(home, described(home, HOSTS + "monitoring: {retention_days: 3}\n", said=True)).monitoring
    assert own is not None
    assert own.retention_days == 3


def test_first_remaining_master_runs_prometheus(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "prod")
    record = described(home, HOSTS, said=True)
    a, b = describe_record(home, record).hosts
    assert (a.monitors, a.measured, b.monitors, b.measured) == (True, True, False, True)
    master = (Role.CONTROL_PLANE.value, Role.ETCD.value, Role.NODE.value)
    [b] = describe_record(home, dataclasses.replace(record, absent=("a",), roles={"b": master})).hosts
    assert b.monitors
    assert set(MONITORING_UNITS) <= set(units_of(b))


def test_disabling_monitoring_stops_its_units_and_removes_its_objects(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "prod")
    on = describe_record(home, described(home, HOSTS, said=True))
    off = describe_record(home, described(home, said=False))
    units = {unit: UnitFacts(active=True) for unit in units_of(on.hosts[1])}
    facts = dataclasses.replace(Observed(release="r").of(on.hosts[1]), units=units)
    planned = [str(change) for change in make_plan(off, Observed(release="r", facts={"b": facts}))]
    assert f"b: stop {NODE_EXPORTER_UNIT}" in planned
    assert not any("prometheus" in str(obj) for _, obj in addons(off))
    assert any("prometheus" in str(obj) for _, obj in addons(on))


@pytest.mark.parametrize(
    ("told", "words"),
    [
        (Monitoring("", 9), "All 9 Prometheus targets are up."),
        (Monitoring(""), "Prometheus has just started and has not scraped its targets yet."),
        (Monitoring("connection refused"), "Prometheus does not respond: connection refused"),
        (Monitoring("", 9, ("etcd a: HTTP 500",)), "1 of 9 Prometheus targets are down: etcd a: HTTP 500"),
        (Monitoring("", 9, tuple("abcdefg")), "7 of 9 Prometheus targets are down: a; b; c; d; e; and 2 more"),
    ],
)
def test_status_reports_prometheus_health(told: Monitoring, words: str) -> None:
    status = ClusterStatus("prod", "cluster", "static", True, [], [], monitoring=told)
    assert words in status_lines(status)
