"""A cluster whose state on the operator's machine is real, and whose hosts have whatever was last applied."""

import dataclasses
import json
from pathlib import Path

from cluster.clock import utc_now
from provisioner.actions.describe import ClusterOptions, DescribedCluster, describe_options
from provisioner.actions.host_names import with_addresses
from provisioner.actions.inventory_file import read_inventory
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.configure_hosts import export_inventory, wanted_inputs
from provisioner.phases.issue_certificates import issue_certificates, pending_certificates
from provisioner.phases.operator_files import keep_operator_files, pending_operator_files, read_operator_files
from provisioner.plan import Observed, Phase, make_plan
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess

RELEASE = "r1"


class RecordedCluster:
    def __init__(self, folder: Path) -> None:
        self.home = ClusterHome(folder, "dev")
        self._installed: dict[str, tuple[str, str]] = {}

    def describe(self, inventory: Path | None) -> DescribedCluster:
        file = inventory and with_addresses(read_inventory(inventory), (), None, print)
        return describe_options(self.home, ClusterOptions(inventory=file))

    def run(self, cluster: DescribedCluster) -> Run:
        facts = {host.name: HostFacts(files_hash="files") for host in cluster.spec.hosts}
        access = SshAccess(known_hosts=self.home.known_hosts)
        return Run(
            spec=cluster.spec,
            home=self.home,
            provider=ExistingMachines(),
            access=access,
            progress=JsonProgress(),
            facts=facts,
        )

    def apply(self, cluster: DescribedCluster) -> None:
        self.home.write_record(dataclasses.replace(cluster.record, quorum_formed=True))
        issue_certificates(cluster.spec, self.home.pki, utc_now())
        keep_operator_files(read_operator_files(cluster.spec), self.home.files)
        inputs = wanted_inputs(self.run(cluster), RELEASE)
        self._installed = {name: (digest, "files") for name, digest in inputs.items()}

    def changes(self, cluster: DescribedCluster) -> list[str]:
        """Return the planned changes of certificates and files."""
        run = self.run(cluster)
        pending = pending_certificates(run.spec, self.home.pki, utc_now())
        pending += pending_operator_files(read_operator_files(run.spec), self.home.files)
        observed = Observed(
            release=RELEASE,
            facts=run.facts,
            certificates=pending,
            wanted_inputs=wanted_inputs(run, RELEASE),
            recorded=self._installed,
        )
        phases = (Phase.ISSUE_CERTIFICATES, Phase.CONFIGURE_HOSTS)
        return [f"{change.host}: {change.what}" for change in make_plan(run.spec, observed) if change.phase in phases]

    def variables(self, cluster: DescribedCluster) -> list[str]:
        """Return everything that the templates read, in its order, and what is stored in the API."""
        exported = export_inventory(self.run(cluster), cluster.spec.hosts, RELEASE)["all"]
        hosts = {
            name: {key: value for key, value in own.items() if key.startswith("hanse_")}
            for name, own in exported["hosts"].items()
        }
        in_api = [cluster.spec.network.load_balancer_addresses, [(h.labels, h.taints) for h in cluster.spec.hosts]]
        return json.dumps([exported["vars"], hosts, in_api], indent=1).splitlines()
