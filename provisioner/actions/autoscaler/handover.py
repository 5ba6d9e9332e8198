"""
Make an operator's command and the node autoscaler take turns. Everything here blocks.

Before the command, the autoscaler finishes its change, is paused, and its work is merged. Afterwards, its service is
brought up to date and gets the new state. If the command is killed, it stays paused until the next command ends.
"""

import contextlib
import socket
from collections.abc import Callable, Iterator
from functools import partial

import click

from cluster.clock import utc_now
from cluster.process.atomic_file import write_atomically
from cluster.waiting import Wait
from inventory.model import HostSpec
from provisioner.actions.autoscaler import credentials, delegation, local_service, master_service, merge, strays
from provisioner.actions.autoscaler.inputs import with_future_hosts
from provisioner.actions.autoscaler.location import Location, location_of
from provisioner.actions.describe import describe_record
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.autoscaler import program_digest
from provisioner.bundle.builds import builds_of
from provisioner.errors import ProvisionError
from provisioner.execution.failpoints import reach
from provisioner.machines.ssh_keys import ensure_operator_key
from provisioner.phases.distribution.from_hosts import ReleaseCopier
from provisioner.phases.operator_files import store_new_files
from provisioner.progress import Progress
from provisioner.releases import read_release_state, with_architectures
from provisioner.sharing.replicas import Copy, Header, NoMajorityError, Replicas, open_replicas
from provisioner.sharing.session import AUTOSCALER, TURN_TIMEOUT
from provisioner.state import ClusterHome, ClusterRecord, LockedError, current_command
from provisioner.transports.base import Transport
from provisioner.transports.login import SshAccess

_POLL_INTERVAL = 0.5  # seconds
_ATTEMPTS = 3


@contextlib.contextmanager
def local_lock(home: ClusterHome, progress: Progress) -> Iterator[None]:
    """Like `ClusterHome.lock`, but wait if the autoscaler holds it."""
    with contextlib.ExitStack() as held:

        def is_taken() -> bool:
            try:
                held.enter_context(home.lock())
            except LockedError as error:
                if AUTOSCALER not in error.why or AUTOSCALER in current_command():
                    raise
                return True
            return False

        _wait_while(is_taken, home, progress)
        yield


@contextlib.contextmanager
def autoscaler_paused(home: ClusterHome, progress: Progress) -> Iterator[Callable[[], None]]:
    """Yield a function that resumes it before the block ends. The caller holds the lock."""
    if AUTOSCALER in current_command():
        yield lambda: None
        return
    context = click.get_current_context(silent=True)
    is_dry = bool(context and context.params.get("dry_run"))
    is_about_pools = any(f"provision {verb}" in current_command() for verb in ("cluster", "pools"))
    if merge.read_base(home):
        _pause(home, progress, is_dry=is_dry)
    is_paused = not is_dry

    def resume() -> None:
        nonlocal is_paused
        if is_paused:
            is_paused = False
            with contextlib.nullcontext() if is_about_pools else _as_warning(progress):
                _resume(home, progress, install=True, check_credentials=is_about_pools)

    try:
        yield resume
    except BaseException:
        if is_paused:
            with _as_warning(progress):
                _resume(home, progress, install=False)
        raise
    resume()


def read_autoscaler_work(home: ClusterHome, progress: Progress) -> None:
    """Merge the autoscaler's work for a command that only reads. A run that holds the lock has done that."""
    if merge.read_base(home) and not home.lock_holder():
        with _as_warning(progress), _replicas(home) as replicas:
            replicas.read()
            if _has_news(home, replicas):
                with contextlib.suppress(LockedError), home.lock():
                    _merge(home, replicas)


def _pause(home: ClusterHome, progress: Progress, *, is_dry: bool) -> None:
    """Commands that repair the masters must work without them. Those that change pools must not."""
    try:
        if is_dry:
            with _replicas(home) as replicas:
                replicas.read()
                _merge(home, replicas)
        else:
            with _turn(home, progress):
                reach("paused the autoscaler")
    except NoMajorityError as error:
        if "provision pools" in current_command():
            raise
        progress.line(f"warning: {error.what}: {error.why}")
        with _as_warning(progress):
            strays.learn_from_cloud(home, _record(home))


def _resume(home: ClusterHome, progress: Progress, *, install: bool, check_credentials: bool = False) -> None:
    record = home.read_record()
    if record is None or record.destroying or not record.quorum_formed:
        return
    location = location_of(record, describe_record(home, record)) if record.pools.autoscaled else Location.NOWHERE
    if location is not Location.THIS_MACHINE:
        local_service.stop_service(home)
    elif install:
        local_service.start_service(home, progress.line)
    if location is Location.MASTERS and install and not merge.read_base(home):
        merge.write_base(home, Header(), {})
    if not merge.read_base(home):
        return
    with _turn(home, progress) as replicas:
        if location is not Location.MASTERS:
            _uninstall(home, replicas, progress)
            return
        try:
            if install and (check_credentials or not credentials.stored(home)):
                credentials.ensure(home, record, progress.line)
            key = ensure_operator_key(home.path / delegation.SSH_KEY)
            for master, transport in replicas.reached():
                replicas.wait_for(master_service.accept_key(transport, master, key))
            if install:
                _install(home, replicas, progress)
        finally:
            _hand_over(home, replicas)


@contextlib.contextmanager
def _turn(home: ClusterHome, progress: Progress) -> Iterator[Replicas]:
    """Pause the autoscaler and merge its work. It may start another change in between, which costs an attempt."""
    holder = f"{current_command().strip(' ()')} on {socket.gethostname()} since {utc_now():%Y-%m-%d %H:%M} UTC"
    for attempts_left in reversed(range(_ATTEMPTS)):
        with _replicas(home) as replicas:
            try:
                _wait_while(partial(_is_busy, replicas), home, progress)
            finally:
                _merge(home, replicas)
            term = (merge.read_base(home) or merge.Base()).term
            if replicas.newest.header.term < term:  # the masters were replaced, and what they had is lost
                replicas.newest = Copy()
                strays.learn_from_cloud(home, _record(home))
            try:
                replicas.take_over(holder, term)
            except NoMajorityError:
                if attempts_left:
                    continue
                raise
            yield replicas
            return


def _is_busy(replicas: Replicas) -> bool:
    replicas.read()
    return replicas.is_busy and not replicas.newest.header.paused_by


def _has_news(home: ClusterHome, replicas: Replicas) -> bool:
    base, header = merge.read_base(home) or merge.Base(), replicas.newest.header
    return bool(replicas.newest.content) and (header.term, header.revision) > (base.term, base.revision)


def _merge(home: ClusterHome, replicas: Replicas) -> None:
    if _has_news(home, replicas):
        merge.merge(home, _record(home), replicas.newest.header, delegation.unpack(replicas.newest.content))


def _hand_over(home: ClusterHome, replicas: Replicas) -> None:
    home.write_record(record := strays.with_leaving_strays(home, _record(home)))
    content = delegation.pack(delegation.for_masters(home, describe_record(home, record)))
    # The autoscaler stays paused until the base is stored, or its next changes could not be told from the operator's.
    replicas.write(content, replicas.newest.header.paused_by)
    reach("sent the state to the autoscaler")
    merge.write_base(home, replicas.newest.header, merge.read_members(home, record))
    home.checkpoint()
    replicas.write(content)


def _install(home: ClusterHome, replicas: Replicas, progress: Progress) -> None:
    record, releases = _record(home), read_release_state(home)
    if releases is None or releases.going_to:
        return
    spec = describe_record(home, record)
    store_new_files(home, spec, with_future_hosts(home, record, spec).hosts)
    copy = ReleaseCopier(home, spec.hosts, SshAccess(known_hosts=home.known_hosts), progress)
    archives = {
        needed: partial(with_architectures, home, releases.current, [needed], builds_of(spec), progress.line, copy)
        for needed in sorted({Architecture(pool.machine.architecture) for pool in record.pools.autoscaled})
    }
    for _, transport in _reached(replicas, progress):
        replicas.wait_for(master_service.install(transport, home, releases.current.digest, archives, progress))
    write_atomically(home.path / delegation.PROGRAM, program_digest().encode())


def _uninstall(home: ClusterHome, replicas: Replicas, progress: Progress) -> None:
    """While a master is down, the others stay paused instead. Without their copies, it would act on its old one."""
    masters, key = _reached(replicas, progress), ensure_operator_key(home.path / delegation.SSH_KEY)
    for master, transport in () if replicas.failures else masters:
        replicas.wait_for(master_service.remove(transport, master, key, progress))
    credentials.revoke(home, _record(home), progress.line)
    if not replicas.failures:
        (home.path / merge.BASE).unlink()


def _reached(replicas: Replicas, progress: Progress) -> list[tuple[HostSpec, Transport]]:
    for name, why in replicas.failures.items():
        progress.line(f"warning: cannot update the node autoscaler: {why}", name)
    return replicas.reached()


def _replicas(home: ClusterHome) -> contextlib.AbstractContextManager[Replicas]:
    return open_replicas(describe_record(home, _record(home)).masters, home)


def _record(home: ClusterHome) -> ClusterRecord:
    record = home.read_record()
    assert record is not None  # noqa: S101 - only recorded clusters have an autoscaler
    return record


def _wait_while(is_busy: Callable[[], bool], home: ClusterHome, progress: Progress) -> None:
    if not is_busy():
        return
    progress.line("waiting until the node autoscaler has finished its change")
    if Wait(TURN_TIMEOUT, _POLL_INTERVAL).last_obstacle_blocking(is_busy):
        raise LockedError(
            f"cluster {home.name} is being changed by the node autoscaler",
            why=f"it has not finished within {TURN_TIMEOUT:g} s",
            next_step=f"See `{home.command('pools list')}`. Stop its service if necessary, then run again.",
        )


@contextlib.contextmanager
def _as_warning(progress: Progress) -> Iterator[None]:
    try:
        yield
    except ProvisionError as error:
        progress.line(f"warning: {error.what}: {error.why}", error.host)
