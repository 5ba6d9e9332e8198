"""Membership operations for the command line. Converts internal errors to errors with a next step."""

import asyncio
import contextlib
import datetime as dt
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address
from pathlib import Path

from cluster.api.resources import NAMESPACES, Resource
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.process.atomic_file import write_atomically
from federation.api.resources import CLUSTERS
from federation.applications.command.keys.holders import read_holders
from federation.applications.command.keys.reach import reached_by
from federation.dns.providers.choose import EMBEDDED
from federation.dns.secondaries import read_secondary
from federation.errors import FederateError, UnfitHostError, UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.fleet import fleet
from federation.host.home import Home
from federation.host.lifecycle.choose import deployment_of
from federation.host.member_kubeconfig import is_loopback, load_member_config
from federation.membership import invite as inviting, join as joining, leave as leaving
from federation.membership.agent_manifest import agent_objects, arguments, manifest
from federation.membership.bootstrap_tokens import LIFETIME
from federation.membership.corefile import MemberDnsError, MemberDnsSettings
from federation.membership.health import READY
from federation.membership.member_dns import configure
from federation.membership.ownership.claim import NO_CLAIM, Claim, release
from federation.membership.ownership.mark import is_behind, read_mark
from federation.membership.storage_classes import StorageClassError, provide_class
from federation.membership.tokens import wait_for_namespace_deletion
from federation.migration.exposure import Exposed, list_exposed, renew_certificates

GIVE_UP_SECONDS = 5.0
CHECK_WAIT = 5.0
READY_WAIT = 15.0  # maximum seconds to wait for Ready after joining


async def join(home: Home, name: str, kubeconfig: Path | None, context: str | None, claim: Claim = NO_CLAIM) -> Object:
    """Register a cluster and return its Cluster, waiting briefly for it to become Ready. Raises FederateError."""
    home.require()
    config = await deployment_of(home).usable_login(name, await load_member_config(name, kubeconfig, context))
    async with client(home) as federation:
        try:
            await joining.join(federation, name, config, claim=replace(claim, name=home.name))
        except joining.JoinError as error:
            raise FederateError(
                f"cluster {name} could not join",
                why=str(error),
                next_step="Fix the error and join again; all changes were rolled back.",
            ) from error
        try:
            joined = await joining.wait_ready(federation, name, READY_WAIT)
            is_ready = (joined.get("status") or {}).get("phase") == READY
            if is_ready and await _is_held(federation, name, config):
                claim.warn(
                    f"Nothing is written to cluster {name} until you compare its objects with `federate recover`."
                )
        except ApiError as error:
            raise UnreachableError(
                f"cluster {name} is a member, but its readiness is unknown",
                why=str(error),
                next_step="Check `federate status`.",
            ) from error
    return joined


async def _is_held(federation: ApiClient, name: str, config: ClientConfig) -> bool:
    """Wait briefly for the federation's first check of a member, and return whether it found unknown copies."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(CHECK_WAIT), ApiClient(config, user_agent=joining.USER_AGENT) as member:
            while True:
                mark, cluster = await read_mark(member), await federation.get(CLUSTERS, name)
                if is_behind(cluster, mark) or mark is None or mark.is_of(cluster):
                    return is_behind(cluster, mark)
                await asyncio.sleep(joining.POLL_SECONDS)
    return False


async def provide_classes(
    name: str, kubeconfig: Path | None, context: str | None, classes: Sequence[str], *, dry_run: bool
) -> list[str]:
    """Create each NAME[=OWN] in the member, and return a line for each new one. Raises FederateError."""
    what = f"cannot create the StorageClasses in cluster {name}"
    if kubeconfig is None and context is None:
        raise WrongInputError(what, why="--storage-class needs --kubeconfig or --context", next_step="Specify one.")
    lines = []
    async with ApiClient(await load_member_config(name, kubeconfig, context), user_agent=joining.USER_AGENT) as member:
        try:
            for wanted, _, like in (text.partition("=") for text in classes):
                if original := await provide_class(member, wanted, like, dry_run=dry_run):
                    lines.append(f"Created the StorageClass {wanted} as a copy of {original}.")
        except StorageClassError as error:
            raise WrongInputError(what, why=str(error), next_step="Specify --storage-class NAME=OWN.") from error
        except ApiError as error:
            raise UnreachableError(what, why=str(error), next_step="Fix the error and join again.") from error
    return lines


def member_dns_settings(home: Home, servers: Sequence[str]) -> MemberDnsSettings | None:
    """
    Return the DNS settings for members, or None if no usable name server is known.

    `servers` are the zone's name servers. The default is the federation's own servers and their secondaries. Raises
    WrongInputError.
    """
    description = home.require()
    own = [address if port == 53 else f"{address}:{port}" for address, port in description.embedded_name_servers]
    own += filter(None, description.dns_secondaries.split(","))
    external = list(home.provider(description).name_servers)
    configured = list(servers) or (external if description.dns_provider != EMBEDDED else own)
    try:
        secondaries = [read_secondary(text) for text in configured]
        usable = [secondary for secondary in secondaries if not ip_address(secondary.address).is_unspecified]
        if not usable:
            return None
        return MemberDnsSettings(
            home.name, description.dns_zone, tuple((secondary.address, secondary.port) for secondary in usable)
        )
    except (ValueError, MemberDnsError) as error:
        raise WrongInputError(
            "invalid name server for members",
            why=str(error),
            next_step="Specify --dns-server=ADDRESS[:PORT] with an IPv4 address.",
        ) from error


async def configure_dns(name: str, kubeconfig: Path | None, context: str | None, names: MemberDnsSettings) -> str:
    """Configure cluster DNS and return the changed ConfigMap. On FederateError the cluster remains a member."""
    async with ApiClient(await load_member_config(name, kubeconfig, context), user_agent=joining.USER_AGENT) as member:
        try:
            return await configure(member, names)
        except (ApiError, MemberDnsError) as error:
            raise FederateError(
                f"cluster {name} is a member, but its DNS was not changed",
                why=str(error),
                next_step="Fix the error and join again with --configure-dns.",
            ) from error


@dataclass(frozen=True, slots=True)
class InviteResult:
    """The result of registering a pull-mode cluster. Contains no secrets."""

    cluster: str
    manifest: Path
    token: Path
    arguments: list[str]
    """Agent flags, for starting the agent manually."""
    applied: bool
    """Whether the manifest has been applied to the member."""
    on_loopback: bool = False
    """Whether the federation is reachable only from its own host."""


async def invite(
    home: Home,
    name: str,
    kubeconfig: Path | None,
    context: str | None,
    image: str,
    *,
    lifetime: dt.timedelta = LIFETIME,
    claim: Claim = NO_CLAIM,
) -> InviteResult:
    """
    Register a pull-mode cluster and write its token and manifest to private files in the state directory.

    If a kubeconfig is given, the manifest is also applied to the member. Raises FederateError.
    """
    home.require()
    config = await load_member_config(name, kubeconfig, context) if kubeconfig is not None or context else None
    async with client(home) as federation:
        try:
            invitation = await inviting.invite(
                federation, name, member=config, lifetime=lifetime, claim=replace(claim, name=home.name)
            )
        except joining.JoinError as error:
            raise FederateError(
                f"cannot register cluster {name} in pull mode",
                why=str(error),
                next_step="Fix the error and join again.",
            ) from error
    objects = agent_objects(invitation, image)
    folder = _invitation(home, name)
    invited = InviteResult(
        name,
        folder / "agent.yaml",
        folder / "token",
        arguments(invitation, str(folder / "token")),
        config is not None,
        await is_loopback(invitation.server),
    )
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(invited.token, invitation.token.text.encode() + b"\n")
        write_atomically(invited.manifest, manifest(objects).encode())
    except OSError as error:
        raise UnfitHostError(f"cannot write {folder}", why=str(error), next_step="Check the path.") from error
    if config is not None:
        await _apply(name, config, objects)
    return invited


async def _apply(name: str, config: ClientConfig, objects: Sequence[tuple[Resource, Object]]) -> None:
    """Apply the agent's objects to the member. Raises FederateError."""
    async with ApiClient(config, user_agent=joining.USER_AGENT) as member:
        try:
            for resource, obj in objects:
                if resource == NAMESPACES:
                    await wait_for_namespace_deletion(member, obj["metadata"]["name"])
                await member.apply(resource, obj, field_manager="federate")
        except ApiError as error:
            raise FederateError(
                f"cluster {name} is registered, but its agent could not be installed",
                why=str(error),
                next_step="Fix the error and join again.",
            ) from error


@dataclass(frozen=True, slots=True)
class LeaveResult:
    """Messages about the state of a cluster after it left."""

    remains: list[str]
    """Cleanup that could not be done in the cluster."""
    keeps: list[str]
    """Objects that the cluster keeps by design."""


async def leave(home: Home, name: str, *, force: bool) -> LeaveResult:
    """Unregister a member cluster. Raises FederateError."""
    home.require()
    keeps: list[str] = []
    async with client(home) as federation:
        try:
            remains = await leaving.leave(federation, name, force=force, called=home.name, keeps=keeps.append)
        except NotFound as error:
            raise WrongInputError(
                f"cluster {name} cannot leave",
                why="it is not a member",
                next_step="List the members with `federate status`.",
            ) from error
        except leaving.HasDataError as error:
            raise WrongInputError(
                f"cluster {name} cannot leave", why=str(error), next_step="Nothing was changed."
            ) from error
        except leaving.LeaveError as error:
            raise UnreachableError(
                f"cluster {name} has not left", why=str(error), next_step="Nothing was changed in the federation."
            ) from error
        except ApiError as error:
            raise UnreachableError(
                f"cluster {name} cannot leave", why=str(error), next_step="Check `federate status`."
            ) from error
    shutil.rmtree(_invitation(home, name), ignore_errors=True)  # the token is no longer valid
    return LeaveResult(remains, keeps)


async def expel(home: Home, name: str, *, dry_run: bool, report: Callable[[list[Exposed]], None]) -> None:
    """Unregister a stolen member. `report` is called first, because the list is gone then. Raises FederateError."""
    home.require()
    async with client(home) as federation:
        try:
            await federation.get(CLUSTERS, name)
            exposed = await list_exposed(federation, name)
            report([*exposed, *await reached_by(exposed, await read_holders(federation))])
            if not dry_run:
                await leaving.expel(federation, name)
                shutil.rmtree(_invitation(home, name), ignore_errors=True)
                await renew_certificates(federation, exposed)
        except NotFound as error:
            raise WrongInputError(
                f"cluster {name} cannot leave",
                why="it is not a member",
                next_step="List the members with `federate status`.",
            ) from error
        except ApiError as error:
            raise UnreachableError(
                f"the removal of cluster {name} did not finish",
                why=str(error),
                next_step="Run the command again. If the cluster is gone, renew the listed certificates yourself.",
            ) from error


async def give_up_all(home: Home) -> None:
    """Remove the federation's mark from the members that respond, so that another one can register them."""
    # A member that keeps the mark only needs `join --take-over`, so no failure may stop `destroy`.
    with contextlib.suppress(FederateError, ApiError, TimeoutError):
        async with asyncio.timeout(GIVE_UP_SECONDS), fleet(home) as clients:
            await asyncio.gather(
                *(release(clients.federation, name, member.client) for name, member in clients.members.items()),
                return_exceptions=True,
            )


def _invitation(home: Home, name: str) -> Path:
    return home.path / "invitations" / name
