"""A control plane that runs in the background on this host."""

import asyncio
import contextlib
import dataclasses
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from cluster.cli_support import version_checks
from cluster.cli_support.operator_files import state_folder
from cluster.client.kubeconfig import ClientConfig
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from cluster.process.atomic_file import rename_durably, sync_file_system, write_atomically
from cluster.snapshots.store_file import LOG, copy_files, seal_copy
from federation.errors import FederateError, UnfitHostError, WrongInputError
from federation.host import control_plane
from federation.host.home import FederationConfig, Home
from federation.host.host_problems import ControlPlaneState, state_of_services
from federation.host.lifecycle import archive, backup_key, boot
from federation.host.lifecycle.deployment import Deployment, Upgraded, UpgradeOptions
from federation.host.lifecycle.sequences import hold_writes
from federation.host.services import expected, processes
from federation.host.supervisor import SUPERVISOR
from federation.provisioning import ProgressCallback

REPLACED = "store.db.replaced"
"""The store that the last restore replaced, in the data directory."""


class LocalDeployment(Deployment):
    has_releases = False
    sees_local_files = True

    def state(self) -> ControlPlaneState:
        running = {name: processes(self.home).running(name) for name in (*expected(self.home.require()), SUPERVISOR)}
        return state_of_services(self.home.name, {name: None if p is None else p.pid for name, p in running.items()})

    def may_be_running(self) -> bool:
        return control_plane.is_running(self.home)

    async def usable_login(self, member: str, config: ClientConfig) -> ClientConfig:
        return config

    def stop(self) -> list[str]:
        boot.disable(self.home)
        return control_plane.stop(self.home)

    def destroy(self) -> None:
        boot.disable(self.home)
        control_plane.destroy(self.home)

    def start_at_boot(self) -> str:
        return boot.configure(self.home)

    def write_backup(self, output: Path | None) -> Path:
        file = output or _default_file(self.home)
        archive.pack(self.home, self.home.require(), file)
        self.report(
            f"The backup is encrypted, and cannot be restored without {backup_key.key_file(self.home)}. "
            "Keep a copy of that key outside this machine, and apart from the backups."
        )
        return file

    def restore(self, file: Path, key_file: Path | None) -> FederationConfig:
        home, present = self.home, self.home.read()
        with tempfile.TemporaryDirectory(dir=home.path.parent, prefix=f".{home.name}.") as scratch:
            unpacked = archive.unpack(home, file, Path(scratch), key_file)
            config = unpacked.config
            if present is not None:  # keep this host's addresses and directories
                kept = ("data_dir", "bind_address", "secure_port", "dns_port", "metrics_port", "dns_metrics_port")
                config = dataclasses.replace(config, **{name: getattr(present, name) for name in kept})
                control_plane.stop(home)
            try:
                if unpacked.key:  # so that the user's copy also opens the next backups
                    backup_key.ensure_key(home, unpacked.key)
                _install(home, config, unpacked.folder)
            except OSError as error:
                raise UnfitHostError(
                    f"cannot restore federation {home.name}",
                    why=str(error),
                    next_step="Fix the error and restore again.",
                ) from error
        asyncio.run(control_plane.init(home, config, before_controllers=lambda: hold_writes(home)))
        return config

    def needs_upgrade(self, options: UpgradeOptions) -> bool:
        home, config = self.home, self.home.require()
        if options.release or options.back:
            raise WrongInputError(
                f"{'--back' if options.back else '--to'} applies only to dedicated hosts",
                why=f"federation {home.name} runs on this host, with the installed version of Hanse",
                next_step="Install the version that you want, then run the command without the option. --kubernetes "
                "lowers the Kubernetes version.",
            )
        if options.kubernetes in ("", config.kubernetes_version):
            return not control_plane.is_up_to_date(home)
        asyncio.run(_check_version(home, config, options, self.report))
        return True

    def upgrade(self, options: UpgradeOptions, back_up: Callable[[], Path]) -> Upgraded:
        home, config = self.home, self.home.require()
        if not self.needs_upgrade(options):
            return Upgraded(None)
        file = back_up()
        boot.configure(home)  # the unit names the Python interpreter, which may have changed
        wanted = dataclasses.replace(config, kubernetes_version=options.kubernetes or config.kubernetes_version)
        if wanted == config:
            return Upgraded(file, asyncio.run(control_plane.init(home, config))[0])
        try:
            return Upgraded(file, _serve(home, wanted))
        except FederateError as error:
            _serve(home, config)
            raise FederateError(
                f"federation {home.name} did not start with Kubernetes {wanted.kubernetes_version}, and was rolled "
                "back",
                why=f"{error.what}: {error.why}",
                next_step=error.next_step,
            ) from error


def _default_file(home: Home) -> Path:
    """Return a new path outside the state directory, so that the backup outlasts `destroy`."""
    folder = state_folder() / "federation-backups"
    folder.mkdir(mode=0o700, exist_ok=True)
    return folder / f"{home.name}-{utc_now():%Y%m%dT%H%M%S.%fZ}.backup"


def _install(home: Home, config: FederationConfig, folder: Path) -> None:
    home.write(config)
    data = Path(config.data_dir)
    data.mkdir(mode=0o700, parents=True, exist_ok=True)
    store, replaced, incoming = data / archive.STORE, data / REPLACED, data / "store.db.restoring"
    revision = 0
    if store.exists():
        replaced.touch(mode=0o600)
        copy_files(store, replaced)
        with contextlib.suppress(OSError):  # a damaged store is the usual reason for a restore
            revision = seal_copy(replaced)
        sync_file_system(data)  # the copy may have a log beside it
    seal_copy(folder / archive.STORE, above=revision)
    (folder / archive.STORE).chmod(0o600)
    shutil.move(folder / archive.STORE, incoming)
    for name in (*archive.KEYS, *archive.OPTIONAL_KEYS):
        if (folder / name).exists():
            (home.path / name).parent.mkdir(mode=0o700, exist_ok=True)
            write_atomically(home.path / name, (folder / name).read_bytes())
    for stale in (home.path / "pki" / "apiserver.crt", Path(f"{store}{LOG}")):  # both belong to what is replaced
        stale.unlink(missing_ok=True)
    rename_durably(incoming, store)


def _serve(home: Home, config: FederationConfig) -> list[str]:
    """The controller manager is stopped first, so that it is never newer than the API server."""
    for name in (SUPERVISOR, "controller-manager"):
        processes(home).stop(name)
    return asyncio.run(control_plane.init(home, config))[0]


async def _check_version(
    home: Home, config: FederationConfig, options: UpgradeOptions, report: ProgressCallback
) -> None:
    target, lowers = options.kubernetes, options.lowers(config.kubernetes_version)
    try:
        async with control_plane.client(home) as api:
            if lowers:
                findings = await version_checks.downgrade_obstacles(api, target)
            else:
                findings = await version_checks.removed_apis_in_requests(api, target)
                findings += await version_checks.removed_apis_in_helm_releases(api, target)
    except ApiError as error:
        raise control_plane.unreachable_error(home, config, error) from error
    what = f"federation {home.name} uses APIs or fields that Kubernetes {target} does not serve"
    why = version_checks.format_findings(findings)
    if findings and options.ignore_removed_apis and not lowers:
        report(f"warning: {what}: {why}")
    elif findings:
        other = "" if lowers else ", or use --ignore-removed-apis"
        raise WrongInputError(what, why=why, next_step=f"Delete or change them{other}.")
