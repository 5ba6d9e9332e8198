"""The plan is a function of the desired and the observed state."""

import dataclasses

import pytest

from inventory.model import ClusterSpec, FederationSettings
from inventory.sources.nspawn import local_cluster
from provisioner.bundle.versions import ReleaseVersions
from provisioner.facts.host_facts import HostFacts, UnitFacts, units_of
from provisioner.machines.base import MachineState
from provisioner.phase_titles import INSTALL_FILES
from provisioner.plan import FileChanges, Observed, make_plan, units_to_restart

RELEASE = "abc"


@pytest.fixture
def spec() -> ClusterSpec:
    return local_cluster("dev", 5, "10.89.0.0/24", "/key")


def finished(spec: ClusterSpec) -> Observed:
    """Return the observed state of a fully converged cluster."""
    facts = {
        host.name: HostFacts(
            release=RELEASE,
            releases={RELEASE: ReleaseVersions("1.36.2", "3.5.16")},
            files_hash="files",
            units={unit: UnitFacts(active=True) for unit in units_of(host)},
        )
        for host in spec.hosts
    }
    names = [host.name for host in spec.hosts]
    return Observed(
        release=RELEASE,
        machines=dict.fromkeys(names, MachineState.RUNNING),
        facts=facts,
        wanted_inputs=dict.fromkeys(names, "inputs"),
        recorded=dict.fromkeys(names, ("inputs", "files")),
    )


def with_facts(observed: Observed, host: str, **changes: object) -> Observed:
    facts = {**observed.facts, host: dataclasses.replace(observed.facts[host], **changes)}  # type: ignore[arg-type]
    return dataclasses.replace(observed, facts=facts)


def test_nothing_is_left_to_do_on_a_finished_cluster(spec: ClusterSpec) -> None:
    assert make_plan(spec, finished(spec)) == ()


def test_phases_of_a_fresh_cluster_come_in_order(spec: ClusterSpec) -> None:
    machines = dict.fromkeys((host.name for host in spec.hosts), MachineState.ABSENT)

    plan = make_plan(spec, Observed(release=RELEASE, machines=machines, certificates=["issue x"], api=["create y"]))

    assert list(dict.fromkeys(change.phase for change in plan)) == [
        "Create machines",
        "Issue certificates",
        "Push the bundle",
        INSTALL_FILES,
        "Start etcd",
        "Start the control plane",
        "Join nodes",
        "Apply add-ons",
    ]


def test_phases_of_a_fresh_federation_end_with_its_name_servers() -> None:
    federation = local_cluster("prod", 3, "10.89.0.0/24", "/key", federation=FederationSettings(zone="fed.example.com"))
    assert make_plan(federation, finished(federation)) == ()

    plan = make_plan(federation, dataclasses.replace(finished(federation), facts={}))

    assert [change.what for change in plan if change.host == "prod-1" and change.phase.startswith("Start")] == [
        "start etcd",
        "start federation-apiserver",
        "start federation-controller-manager",
        "start federation-dns",
        "start api-address",
    ]


def test_files_are_reinstalled_only_on_the_modified_host(spec: ClusterSpec) -> None:
    plan = make_plan(spec, with_facts(finished(spec), "dev-4", files_hash="changed by hand"))

    assert [(change.phase, change.host) for change in plan] == [(INSTALL_FILES, "dev-4")]


def test_stopped_machine_is_started_and_not_created(spec: ClusterSpec) -> None:
    observed = finished(spec)
    observed = dataclasses.replace(observed, machines={**observed.machines, "dev-2": MachineState.STOPPED})

    assert str(make_plan(spec, observed)[0]) == "dev-2: start the machine"


def test_a_unit_that_runs_from_old_files_is_restarted_and_a_dead_one_started(spec: ClusterSpec) -> None:
    units = {**finished(spec).facts["dev-1"].units, "kubelet": UnitFacts(active=True, stale=True), "etcd": UnitFacts()}

    plan = make_plan(spec, with_facts(finished(spec), "dev-1", units=units))

    assert [str(change) for change in plan] == ["dev-1: start etcd", "dev-1: restart kubelet"]


def test_a_unit_that_is_still_starting_from_old_files_is_restarted(spec: ClusterSpec) -> None:
    facts = HostFacts(units={"kube-apiserver": UnitFacts(active=False, stale=True)})
    assert units_to_restart(spec.hosts[0], facts, ("kube-apiserver", "kube-scheduler")) == ["kube-apiserver"]


def test_unit_that_reports_an_error_is_restarted(spec: ClusterSpec) -> None:
    units = {**finished(spec).facts["dev-1"].units, "kube-proxy": UnitFacts(active=True, error="nftables refused")}

    plan = make_plan(spec, with_facts(finished(spec), "dev-1", units=units))

    assert [str(change) for change in plan] == ["dev-1: restart kube-proxy"]


def test_new_release_affects_every_host(spec: ClusterSpec) -> None:
    plan = make_plan(spec, dataclasses.replace(finished(spec), release="new"))

    assert sum(change.phase == "Push the bundle" for change in plan) == 5
    assert sum(change.what == "restart etcd" for change in plan) == 3


def test_diffed_files_are_listed_with_the_resulting_restarts(spec: ClusterSpec) -> None:
    units = {
        **finished(spec).facts["dev-4"].units,
        "kubelet": UnitFacts(active=True, inputs="old"),
        "kube-proxy": UnitFacts(active=True, inputs="wanted", stale=True),
    }
    observed = dataclasses.replace(
        with_facts(finished(spec), "dev-4", files_hash="changed by hand", units=units),
        file_changes={"dev-4": FileChanges(("/etc/x", "/etc/y"), {"kubelet": "new", "kube-proxy": "wanted"})},
    )

    plan = make_plan(spec, observed)

    assert [str(c) for c in plan] == ["dev-4: change /etc/x", "dev-4: change /etc/y", "dev-4: restart kubelet"]


def test_files_are_reinstalled_without_the_operators_record(spec: ClusterSpec) -> None:
    plan = make_plan(spec, dataclasses.replace(finished(spec), recorded={}))

    assert {change.phase for change in plan} == {INSTALL_FILES}
