"""Commands that create, inspect, stop and delete the federation control plane."""

import asyncio
import dataclasses
import datetime as dt
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import click

from cluster.api import versions
from cluster.cli_support.options import ASK_BECOME_PASS, FEDERATION_CLOUD_OPTIONS, federation_init_options, pop_flags
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from cluster.problems import exit_code
from cluster.shell_quoting import export_command
from cluster.wording import format_columns, pluralize, printable
from federation.applications.status.text import status_lines
from federation.cli.frame import JSON, age, check_federation, print_json, progress_printer, report_errors
from federation.dns.providers.choose import PROVIDERS
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.host import control_plane, home as homes, hosts as hosts_of_its_own, members
from federation.host.acknowledge import acknowledge
from federation.host.dashboard import login
from federation.host.dns_provider import PROVIDER_DEFAULTS, ProviderFiles
from federation.host.home import FederationConfig, Home
from federation.host.host_problems import HostReason
from federation.host.hosts import HostOptions
from federation.host.lifecycle import boot
from federation.host.lifecycle.choose import deployment_of
from federation.host.lifecycle.moving import steps as moving
from federation.host.services import context_name, url

LOCAL_ONLY_OPTIONS = (
    "data_dir",
    "bind_address",
    "secure_port",
    "metrics_port",
    "dns_port",
    "dns_metrics_port",
    "member_response_timeout",
    "start_at_boot",
)
"""Options that apply only to a control plane on the local host."""


@click.command()
@click.argument("name")
@federation_init_options(click.Choice(PROVIDERS), click.Path(path_type=Path, exists=True, dir_okay=False), unset=None)
@click.option("--data-dir", type=click.Path(path_type=Path), default=None, help="Directory for the data store.")
@click.option("--bind-address", default=None, help="Address to listen on (default 127.0.0.1).")
@click.option("--secure-port", type=click.IntRange(1, 65535), default=None, help="API server port (default 7443).")
@click.option(
    "--metrics-port",
    type=click.IntRange(0, 65535),
    default=None,
    help="Controller manager metrics port (default 0: disabled).",
)
@click.option("--dns-port", type=click.IntRange(1, 65535), default=None, help="DNS server port (default 10053).")
@click.option(
    "--dns-metrics-port",
    type=click.IntRange(0, 65535),
    default=None,
    help="DNS server metrics port (default 0: disabled).",
)
@click.option(
    "--member-response-timeout",
    metavar="DURATION",
    default=None,
    help="How long a read of Pods, Nodes or Events waits for a member that is Ready (default 10s).",
)
@click.option(
    "--start-at-boot/--no-start-at-boot",
    default=None,
    help="Start the services after a reboot, with systemd (default).",
)
@click.option("--move", is_flag=True, help="Move a federation that runs on this host to the dedicated hosts.")
@JSON
def init(
    name: str,
    move: bool,
    as_json: bool,
    data_dir: Path | None,
    dns_key_file: Path | None,
    dns_credentials_file: Path | None,
    hosts: str,
    inventory: Path | None,
    nodes: int | None,
    provider: str | None,
    accept_new_host_keys: bool,
    ask_become_pass: bool,
    **settings: Any,
) -> None:
    """
    Create a federation control plane, or restart failed services.

    The control plane runs on this host or on dedicated hosts. The command is safe to repeat, and repeating it resumes
    an interrupted --move.

    --dns-secondary='' removes all secondaries. A --dns-transfer-key-file that does not exist is generated.
    """

    options = HostOptions(
        provider=provider or "",
        nodes=nodes,
        hosts=hosts,
        inventory=inventory,
        accept_new_host_keys=accept_new_host_keys,
        ask_become_pass=ask_become_pass,
        cloud=pop_flags(FEDERATION_CLOUD_OPTIONS, settings),
        skipped_checks=settings.pop("skipped"),
    )
    with report_errors(as_json):
        homes.check_name(name)
        home = Home(name)
        settings = {**settings, **_dns_options(settings)}
        files = ProviderFiles(dns_key_file, dns_credentials_file)
        with home.lock():
            if home.read() is None and not settings["dns_zone"] and hosts_of_its_own.has_hosts(home):
                hosts_of_its_own.attach(home, progress_printer(as_json), options)
            present = home.require() if move else home.read()
            if move or options.given or (present is not None and present.on_hosts):
                _init_hosts(home, {**settings, "data_dir": data_dir}, options, files, as_json, move=move)
                return
            at_boot = settings.pop("start_at_boot")
            wanted = _desired_config(home, {**settings, "data_dir": str(data_dir.absolute()) if data_dir else None})
            started, warnings = asyncio.run(control_plane.init(home, wanted, files))
            no_boot = boot.configure(home, at_boot)
        key = home.transfer_key(wanted)
        if as_json:
            result = {"federation": name, "server": url(wanted), "kubeconfig": str(home.kubeconfig)}
            keys = {"dnsTransferKeyFile": str(key)} if key else {}
            print_json(
                {
                    **result,
                    "started": started,
                    "warnings": list(warnings),
                    "startsAtBoot": boot.is_enabled(home) and not no_boot,
                    **keys,
                }
            )
            return
        _warn(warnings)
        click.echo(f"Started {', '.join(started)}." if started else "All services are already running.")
        click.echo(f"Federation {name} is available at {url(wanted)}, context {context_name(name)}:")
        click.echo(f"  {export_command('KUBECONFIG', home.kubeconfig)}")
        _print_transfer_key(wanted, key)
        if no_boot and started:
            click.echo(f"After a reboot, run `federate init {name}`: {no_boot}.")


def _warn(warnings: Sequence[str]) -> None:
    for warning in warnings:
        click.echo(f"Warning: {warning}", err=True)


def _print_transfer_key(description: FederationConfig, key: Path | None) -> None:
    if key is not None:
        click.echo(f"Secondaries transfer the zone {description.dns_zone} with the TSIG key in {key}.")


def _dns_options(settings: dict[str, Any]) -> dict[str, str | None]:
    """Return the DNS secondary options in stored form (None if unset). Raises WrongInputError."""
    secondaries, key = settings["dns_secondaries"], settings["dns_transfer_key_file"]
    return {
        "dns_secondaries": homes.checked_secondaries(secondaries) if secondaries else None,
        "dns_transfer_key_file": str(key.absolute()) if key else None,
    }


def _init_hosts(
    home: Home, settings: dict[str, Any], options: "HostOptions", files: "ProviderFiles", as_json: bool, *, move: bool
) -> None:

    local_flags = [f"--{key.replace('_', '-')}" for key in LOCAL_ONLY_OPTIONS if settings.pop(key) not in (None, ())]
    if local_flags:
        raise WrongInputError(
            f"{', '.join(local_flags)} cannot be combined with host options",
            why="a federation on dedicated hosts uses the default ports, directories and timeouts",
            next_step="Remove one of the options.",
        )
    report, present = progress_printer(as_json), home.read()
    if move and present is not None and not present.on_hosts:
        moving.hand_over(home, _desired_config(home, settings), options, report, files)
        present = home.require()
    if is_moving := moving.is_unfinished(home):
        moving.deliver_store(home, options, report)
    if options.inventory and not options.provider and present:  # it may list only settings
        options = dataclasses.replace(options, provider=present.provider)
    wanted = _desired_config(home, settings, provider=options.chosen_provider)
    config, changes, warnings = hosts_of_its_own.init(home, wanted, options, report, files)
    if is_moving:
        warnings = [*warnings, *moving.complete(home, report)]
    key = home.transfer_key(config)
    if as_json:
        result = {"federation": home.name, "server": config.server, "kubeconfig": str(home.kubeconfig)}
        keys = {"dnsTransferKeyFile": str(key)} if key else {}
        print_json({**result, "changes": changes, "warnings": list(warnings), **keys})
        return
    _warn(warnings)
    is_changed = changes or is_moving
    click.echo(f"Federation {home.name} is running on its hosts." if is_changed else "Everything is up to date.")
    click.echo(f"The API is available at {config.server}, context {context_name(home.name)}:")
    click.echo(f"  {export_command('KUBECONFIG', home.kubeconfig)}")
    _print_transfer_key(config, key)


def _desired_config(home: Home, settings: dict[str, Any], **more: str) -> FederationConfig:
    """Merge the given options over the stored configuration and the defaults. Raises WrongInputError."""

    options = {key: value for key, value in settings.items() if value is not None and value != ()}
    if "dns_zone" in options:
        options["dns_zone"] = homes.checked_zone(options["dns_zone"])
    if "bind_address" in options:
        homes.check_address(options["bind_address"])
    if "member_response_timeout" in options:
        homes.check_timeout(options["member_response_timeout"])
    present = home.read()
    if present is not None:
        if options.get("dns_provider", present.dns_provider) != present.dns_provider:
            options = {**PROVIDER_DEFAULTS, **options}  # reset the previous provider's options
        return dataclasses.replace(present, **options)
    if "dns_zone" not in options:
        raise WrongInputError(
            f"federation {home.name} needs a DNS zone",
            why="DNS records for its Services are created in that zone",
            next_step="Specify one, for example --dns-zone=fed.example.com.",
        )
    defaults = {"data_dir": str(home.path / "data"), "kubernetes_version": versions.NEWEST}
    return FederationConfig(home.name, **{**defaults, **options, **more})


@click.command()
@click.argument("name")
@ASK_BECOME_PASS
@JSON
def stop(name: str, as_json: bool, ask_become_pass: bool) -> None:
    """Stop the federation's services. Data is kept, and `init` starts them again."""

    with report_errors(as_json):
        home = homes.select_home(name)
        home.require()
        with home.lock():
            password = ["--ask-become-pass"] if ask_become_pass else []
            deployment = deployment_of(home, progress_printer(as_json), password)
            warnings = asyncio.run(control_plane.stop_warnings(home)) if deployment.may_be_running() else []
            stopped = deployment.stop()
        if as_json:
            print_json({"federation": name, "stopped": stopped, "warnings": warnings})
        else:
            click.echo(f"Stopped {', '.join(stopped)}." if stopped else "No services were running.")
            _warn(warnings)


@click.command()
@click.argument("name")
@ASK_BECOME_PASS
@click.option("--forget-unreachable", is_flag=True, help="Skip unreachable hosts without cleaning them up.")
@click.option("--yes", "sure", is_flag=True, help="Skip the confirmation prompt.")
@JSON
def destroy(name: str, as_json: bool, ask_become_pass: bool, forget_unreachable: bool, sure: bool) -> None:
    """Delete a federation and its data. This includes the data on its hosts. Member clusters keep their objects."""

    flags = {"--ask-become-pass": ask_become_pass, "--forget-unreachable": forget_unreachable}
    with report_errors(as_json):
        home = homes.select_home(name)
        home.require()
        if not (sure or as_json) and sys.stdin.isatty() and sys.stdout.isatty():
            _confirm_by_name(home)
        with home.lock():
            deployment = deployment_of(home, progress_printer(as_json), [flag for flag in flags if flags[flag]])
            if deployment.may_be_running():
                asyncio.run(members.give_up_all(home))
            deployment.destroy()
        if as_json:
            print_json({"federation": name, "destroyed": True})
        else:
            click.echo(f"Federation {name} was deleted.")


def _confirm_by_name(home: Home) -> None:
    """Prompt for the federation name. Raises FederateError if the input does not match."""
    click.echo(
        f"This deletes federation {home.name} and all objects stored in it. Member clusters keep their copies.",
        err=True,
    )
    try:
        typed = click.prompt("Type its name to continue", default="", show_default=False, err=True)
    except click.Abort:
        typed = ""
    if typed.strip() != home.name:
        raise FederateError(
            "nothing was deleted",
            why=f"the name typed is not {home.name}",
            next_step="Run the command again, or use --yes to skip the prompt.",
        )


@click.command()
@click.argument("name", required=False)
@click.option("--check", is_flag=True, help="Print only the problems, and fail if there are any.")
@click.option("--details", is_flag=True, help="Print all that is known about each application's data.")
@click.option(
    "--acknowledge", "findings", multiple=True, metavar="ID", help="Stop reporting this finding; may be repeated."
)
@click.option(
    "--until", type=click.DateTime(["%Y-%m-%d"]), metavar="DATE", help="Last day of --acknowledge (default: no end)."
)
@JSON
def status(
    name: str | None, check: bool, details: bool, findings: tuple[str, ...], until: dt.datetime | None, as_json: bool
) -> None:
    """
    Show the status of member clusters, placements and DNS, and the problems.

    With --check, exits with 1 if something is broken or unreachable, and with 5 if something needs attention.
    """

    if (until and not findings) or (findings and (check or details)):
        raise click.UsageError("--until needs --acknowledge, which excludes --check and --details")
    with report_errors(as_json):
        home = homes.select_home(name)
        check_federation(name)
        if findings:
            _acknowledge(home, findings, until.date() if until else None, as_json)
            return
        state = deployment_of(home).state()
        try:
            report = asyncio.run(control_plane.status(home, state))
        except UnreachableError as error:
            if check:
                raise FederateError(error.what, why=error.why, next_step=error.next_step) from error
            raise
        if as_json:
            print_json(report)
        else:
            lines = format_problems(report["problems"]) if check else format_status(report, utc_now(), details=details)
            for line in lines:
                click.echo(line)
        if check:
            raise click.exceptions.Exit(_exit_code(report["problems"]))
        if any(problem.reason == HostReason.STORES_DIFFER for problem in state.problems):
            raise click.exceptions.Exit(1)  # the report may come from either store


def _acknowledge(home: Home, findings: Sequence[str], until: dt.date | None, as_json: bool) -> None:
    async def run() -> None:
        try:
            async with control_plane.client(home) as api:
                await acknowledge(api, findings, until)
        except (ApiError, TimeoutError) as error:
            raise control_plane.unreachable_error(home, description, error) from error

    description = home.require()
    asyncio.run(run())
    if as_json:
        print_json({"federation": home.name, "findings": list(findings), "until": until and str(until)})
    else:
        click.echo(f"Acknowledged{f' until {until}' if until else ''}: {', '.join(findings)}.")


def _exit_code(problems: Sequence[dict[str, str]]) -> int:
    return exit_code([problem["severity"] for problem in problems if not problem["acknowledged"]])


def format_problems(problems: Sequence[dict[str, str]]) -> Iterator[str]:
    for problem in problems:
        if problem["acknowledged"]:
            yield f"Acknowledged: {printable(problem['message'])}"
            continue
        yield f"{problem['severity'].capitalize()}: {printable(problem['message'])}"
        if problem["command"]:
            yield f"  Next step: {printable(problem['command'])}"
        if problem["remedy"]:
            yield f"  {problem['remedy']}"
    if not _exit_code(problems):
        yield "Nothing needs attention."


def format_status(report: dict[str, Any], now: dt.datetime, *, details: bool = False) -> Iterator[str]:
    """Format the result of `control_plane.status` for the terminal."""
    yield f"Federation {report['name']} at {report['server']}, zone {report['dnsZone']}"
    if report["hosts"]:
        for host in report["hosts"]:
            yield f"Host {host['name']} ({host['address']}): {'; '.join(host['faults']) or 'healthy'}"
    else:
        services = [f"{name} {f'pid {pid}' if pid else 'not running'}" for name, pid in report["services"].items()]
        yield f"Services: {', '.join(services)}"
    rows = [("CLUSTER", "PHASE", "VERSION", "NODES", "FOR", "HANSE")]
    for cluster in report["clusters"]:
        nodes = cluster["nodes"]
        known = cluster["phase"] not in ("Unreachable", "Pending")
        ready = f"{nodes.get('ready', 0) if known else '?'}/{nodes.get('total', 0)}" if nodes else ""
        phase = ",".join(
            [
                cluster["phase"],
                *(["Cordoned"] if cluster["cordoned"] else []),
                *(["Tainted"] if cluster["taints"] else []),
                *(["Drained"] if cluster.get("drained") else []),
            ]
        )
        agent = f"agent {cluster['agentVersion']}" if cluster["agentVersion"] else ""
        hanse = ", ".join(filter(None, (cluster["hanseVersion"], agent)))
        rows.append((cluster["name"], phase, cluster["version"], ready, age(cluster["since"], now), hanse))
    yield from format_columns(rows)
    for entry in report["clusters"]:
        if entry.get("maintenance"):
            yield f"The maintenance of {entry['name']} {entry['maintenance']}."
    placed = report["placements"]
    yield (
        f"Placements: {pluralize(placed['total'], 'object')}; {placed['applied']} applied, "
        f"{placed['pending']} pending, "
        f"{placed['conflict']} in conflict, {placed['failed']} failed, {placed['deleting']} deleting"
    )
    for hold in report.get("rollouts") or ():
        name = f"{hold['namespace']}/{hold['name']}".lstrip("/")
        yield f"  {hold['kind']} {name}: {hold['phase']}: {hold['message']}"
    for kept in report.get("deletions") or ():
        yield f"Deleted: {kept['what']}; to undo that before {kept['expires']}:"
        yield f"  federate retained restore {kept['name']}"
    yield from status_lines(report.get("data") or (), now, details=details)
    dns = report["dns"]
    yield (
        f"DNS: {pluralize(dns['records'], 'record')} of {pluralize(dns['recordSets'], 'Service')}; "
        f"{dns['stale']} stale, {dns['failing']} failed to publish"
    )
    yield from format_problems(report["problems"])


@click.command()
@click.argument("name", required=False)
@click.option("--hours", type=click.IntRange(1, 24), default=8, show_default=True, help="Token lifetime in hours.")
@JSON
def ui(name: str | None, hours: int, as_json: bool) -> None:
    """Print the dashboard URL and a read-only token."""

    with report_errors(as_json):
        session = asyncio.run(login(homes.select_home(name), hours))
        if as_json:
            urls = {"url": session.url, "otherUrls": list(session.other_urls)}
            print_json({**urls, "token": session.token, "expires": session.expires})
            return
        left = age(session.expires, utc_now())
        click.echo(f"{session.url}\n\nToken, valid for {left}, until {session.expires}:\n{session.token}")
        if session.other_urls:
            click.echo(f"If that host fails, use {' or '.join(session.other_urls)}.", err=True)
        click.echo("Your browser shows a warning until it trusts the federation's own CA.", err=True)
