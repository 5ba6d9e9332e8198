"""Build the plans of commands without hosts. Planning calls no step, so nothing is connected."""

import dataclasses
from pathlib import Path
from unittest import mock

from cluster.client.kubeconfig import ClientConfig
from provisioner.actions.etcd import restore
from provisioner.actions.nodes import change_control_plane
from provisioner.actions.nodes.plan_control_plane import ControlPlanePlan
from provisioner.actions.upgrade.apply import Installation, UpgradeOptions
from provisioner.actions.upgrade.plan import EtcdVersions
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import ReleaseVersions
from provisioner.execution.builder import PlanBuilder
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.existing import ExistingMachines
from provisioner.operation_record import Restore
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess

UNKNOWN = EtcdVersions()


def planning_run(spec):
    home = ClusterHome(Path("/nonexistent"), spec.name)
    access = SshAccess(known_hosts=home.known_hosts)
    return Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())


def plan_restore(spec, snapshot, *, dropped_keys=(), release="", without=()):
    restoration = restore.Restoration(planning_run(spec), Path(snapshot), Restore("id", snapshot, 0, without))
    with mock.patch.object(restore, "retired_names", return_value=dropped_keys):
        return restoration.plan(Bundle(release) if release else None).plan


def plan_upgrade(spec, current, wanted, *, etcd=UNKNOWN, **options):
    run = planning_run(spec)
    facts = HostFacts(release=current, etcd_release=current, releases={current: ReleaseVersions(etcd=etcd.now)})
    run.facts.update({host.name: facts for host in spec.hosts})
    bundle = Bundle(wanted, versions=ReleaseVersions(etcd=etcd.then))
    return (
        Installation(run, None, bundle, UpgradeOptions(**options), None).add_to(PlanBuilder("upgrade", spec.name)).plan
    )


def plan_change(change, membership):
    change = dataclasses.replace(change, membership=membership)
    with mock.patch.object(change_control_plane, "load_kubeconfig", return_value=ClientConfig(servers=())):
        steps = change_control_plane.ControlPlaneSteps(planning_run(change.before), change)
    return ControlPlanePlan(steps).builder.plan
