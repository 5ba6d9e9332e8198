"""
`provision upgrade`: install a release, change the Kubernetes version, or both. Start here.

Only the newer release serves both versions, so it is installed before the version is raised and removed after it is
lowered (decision 0042).
"""

import dataclasses
from dataclasses import dataclass

from cluster.client.rest import ApiClient
from provisioner.actions.admin_client import admin_client
from provisioner.actions.execute import execute
from provisioner.actions.hooks import require_playbooks
from provisioner.actions.upgrade.apply import (
    Installation,
    RolledBackError,
    UpgradeOptions,
    check_components,
    needs_upgrade,
)
from provisioner.actions.upgrade.defaults import DefaultsChange, plan_defaults
from provisioner.actions.upgrade.plan import check_skew
from provisioner.actions.upgrade.version_checks import (
    require_no_newer_objects,
    require_no_newer_settings,
    require_no_removed_apis,
    require_supported_static_pods,
)
from provisioner.actions.upgrade.version_steps import VersionSteps
from provisioner.actions.upgrade.warnings import upgrade_warnings
from provisioner.bundle.model import Bundle
from provisioner.bundle.templates import lacks_templates
from provisioner.bundle.versions import minor_of
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.builder import PlanBuilder
from provisioner.operation_record import VersionChange, VersionStage, end_operation, read_operation, record_operation
from provisioner.phases.connect import locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.releases import read_release_state
from provisioner.run import Run
from provisioner.upgrades.version_check import known_version


@dataclass(frozen=True, slots=True)
class Upgrade:
    """An upgrade that has passed its checks."""

    run: Run
    bundle: Bundle
    change: VersionChange | None
    options: UpgradeOptions
    client: ApiClient
    installation: Installation | None
    """None if the hosts have the release and the defaults."""
    defaults: DefaultsChange | None

    @property
    def installed(self) -> Run:
        """The run with the settings that the hosts have after the installation."""
        return self.defaults.run if self.defaults else self.run

    @property
    def pauses(self) -> bool:
        return self.installation is not None and self.installation.pauses

    @property
    def plan(self) -> ActionPlan:
        builder, change = PlanBuilder("upgrade", self.run.spec.name), self.change
        if change and not change.raises:
            self._add_version_change(builder, VersionSteps(self.run, self.client, change))
        if self.installation:
            self.installation.add_to(builder)
        if change and change.raises and not self.pauses:
            self._add_version_change(builder, VersionSteps(self.installed, self.client, change))
        return builder.plan

    async def execute(self) -> None:
        """Run or resume it. The caller holds the cluster's lock. Raises ProvisionError."""
        run, change = self.run, self.change
        if self.installation:
            require_playbooks(run.spec, "upgrade")
        async with locked_hosts(run), self.client:
            if change:
                record_operation(run.home, change)
            try:
                if change and not change.raises:
                    await self._change_version(VersionSteps(run, self.client, change))
                if self.installation:
                    await self.installation.execute()
                if change and change.raises and not self.pauses:
                    await self._raise_version(change)
            except ProvisionError:
                self._end_if_uniform()
                raise
            self._end_if_uniform()

    def _add_version_change(self, builder: PlanBuilder, work: VersionSteps) -> PlanBuilder:
        # A raise that is rolled back keeps the release.
        installs = bool(self.installation and self.change and self.change.raises == work.change.raises)
        return work.add_to(builder, self.options.batch_percent, installs=installs)

    async def _change_version(self, work: VersionSteps) -> None:
        builder = self._add_version_change(PlanBuilder("upgrade", self.run.spec.name), work)
        phase = f"{'Raise' if work.change.raises else 'Lower'} the Kubernetes version"
        await execute(self.run, builder, f"serve Kubernetes {work.change.target}", phase=phase)

    async def _raise_version(self, change: VersionChange) -> None:
        work = VersionSteps(self.installed, self.client, change)
        try:
            await self._change_version(work)
        except ProvisionError as failure:
            if work.change.is_uniform:
                raise
            what, command = f"Kubernetes {change.higher} failed a health check", self.run.home.command("upgrade")
            try:
                await self._roll_back(dataclasses.replace(work.change, raises=False))
            except ProvisionError as second:
                raise ProvisionError(
                    f"{what}, and the rollback stopped",
                    why=f"{failure} Then {second.what}: {second.why}",
                    next_step=f"Fix the cause, then run `{command}` with --kubernetes {change.higher} to continue, or "
                    "with --back.",
                ) from second
            raise RolledBackError(
                f"{what}, and all hosts were rolled back to {change.lower}",
                why=str(failure),
                next_step=f"Read the logs that the error names. The hosts run release {self.bundle.digest}.",
            ) from failure

    async def _roll_back(self, change: VersionChange) -> None:
        """The release stays, because it has passed its health checks with the lower version."""
        run = self.installed
        await gather_facts(run, run.spec.hosts)
        await require_no_newer_objects(run, change, ProvisionError)
        record_operation(run.home, change)
        await self._change_version(VersionSteps(run, self.client, change))

    def _end_if_uniform(self) -> None:
        home = self.run.home
        change, kept = read_operation(home, VersionChange), read_release_state(home)
        if change and change.is_uniform and not (kept and kept.going_to):
            end_operation(home, VersionChange)


async def prepare_upgrade(run: Run, bundle: Bundle, change: VersionChange | None, options: UpgradeOptions) -> Upgrade:
    """Check and plan the upgrade. Requires the hosts' facts, and changes nothing. Raises ProvisionError."""
    _require_served_versions(run, bundle, change)
    bundle = _installable(run, bundle, change, options)
    kept, is_new = read_release_state(run.home), read_operation(run.home, VersionChange) is None
    client = admin_client(run)
    has_one_version = change is None or (change.raises and change.stage is VersionStage.LOWER)
    # Otherwise, the files of some hosts differ because of the version.
    installs = kept is None or bool(kept.going_to) or kept.current.digest != bundle.digest
    defaults = await plan_defaults(run, client, bundle, back=options.back) if installs or has_one_version else None
    installs = installs or bool(defaults) or (has_one_version and needs_upgrade(run, bundle))
    if change and options.pause_after and is_new and not installs:
        raise InventoryError(
            "the upgrade cannot pause",
            why=f"--pause-after applies to the installation of a release, and the hosts already run {bundle.digest}",
            next_step="Remove the option.",
        )
    installation = Installation(run, client, bundle, options, defaults) if installs else None
    for warning in (
        await upgrade_warnings(defaults.run if defaults else run, bundle) if installs and not options.back else ()
    ):
        run.progress.line(f"warning: {warning}")
    if change and change.raises and change.stage is VersionStage.LOWER:
        await require_supported_static_pods(run, change)
    if change and change.raises and is_new:
        await require_no_removed_apis(run, change.higher, only_warn=options.ignore_removed_apis)
    elif change and not change.raises and change.stage is not VersionStage.LOWER:
        require_no_newer_settings(run, change.lower)
        await require_no_newer_objects(run, change, InventoryError)
    change = change and dataclasses.replace(change, release=bundle.digest)
    return Upgrade(run, bundle, change, options, client, installation, defaults)


def _installable(run: Run, bundle: Bundle, change: VersionChange | None, options: UpgradeOptions) -> Bundle:
    """Return the release to run. `--back` lowers the version even if the earlier release cannot return."""
    try:
        check_components(run, bundle)
    except ProvisionError as error:
        kept = read_release_state(run.home)
        if not (options.back and change and kept and not kept.going_to):
            raise
        run.progress.line(f"warning: the hosts stay on release {kept.current.digest}, because {error.what}")
        return kept.current
    return bundle


def _require_served_versions(run: Run, bundle: Bundle, change: VersionChange | None) -> None:
    """Raise InventoryError unless the release can serve the versions that it will be asked for."""
    newest, command = bundle.versions.kubernetes, run.home.command("upgrade")
    if change and not change.raises and lacks_templates(version := known_version(run)):
        raise InventoryError(
            f"the hosts cannot go to Kubernetes {change.lower} yet",
            why=f"they run Hanse {version}, whose release does not contain the templates of its files",
            next_step=f"Run `{command} --kubernetes {change.higher}` first.",
        )
    if not newest:  # older records lack the version
        return
    if change and change.raises and minor_of(newest) < minor_of(change.higher):
        raise InventoryError(
            f"release {bundle.digest} cannot serve Kubernetes {change.higher}",
            why=f"its newest version is {newest}",
            next_step="Upgrade to a newer release.",
        )
    way_out = f"Lower the version first, with `{command} --kubernetes VERSION`."
    check_skew(change.lower if change else run.spec.kubernetes_version, newest, way_out)
