"""The `provision verify` command, which checks a cluster or a provider."""

import secrets
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from provisioner.actions.cluster.verify import verify_cluster
from provisioner.actions.describe import ClusterOptions
from provisioner.cli.cloud_options import cloud_options, read_cloud_options
from provisioner.cli.cluster import NAME
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, PROVIDER, YES, print_json, run_to_end, working_on
from provisioner.cli.verify.cis import report_cis
from provisioner.cli.verify.provider import verify_provider

_MASTERS = 3


@click.command()
@NAME
@click.option("--cis", is_flag=True, help="Check the hosts against the CIS Kubernetes Benchmark 1.12 instead.")
@JSON
@ASK_BECOME_PASS
@PROVIDER
@click.option(
    "--nodes",
    type=click.IntRange(min=1),
    default=_MASTERS + 1,
    show_default=True,
    help="Number of temporary machines. With fewer, some checks are skipped.",
)
@click.option("--region", default="", help="Cloud: region.")
@cloud_options
@click.option(
    "--report",
    type=click.Path(dir_okay=False, path_type=Path),
    help="New file for the provider's report (default: NAME.json).",
)
@click.option("--dry-run", is_flag=True, help="Print the temporary cluster's cost without creating it.")
@YES
def verify(name: str, cis: bool, as_json: bool, provider: str | None, **trial: Any) -> None:
    """
    Run a smoke test: deploy a workload on two nodes, check it, and delete it.

    With --provider, check a provider instead: create a temporary cluster, test it, destroy it, and write a report.
    The cluster gets a random name unless you specify NAME.
    """
    context = click.get_current_context()
    typed = {key for key in context.params if context.get_parameter_source(key) is ParameterSource.COMMANDLINE}
    if provider is None:
        if misplaced := [option.opts[0] for option in context.command.params if option.name in typed & trial.keys()]:
            raise click.UsageError(f"--provider is required with {', '.join(misplaced)}.")
        _verify_existing(name, cis=cis, as_json=as_json)
        return
    if cis or "ask_become_pass" in typed:
        raise click.UsageError("--cis and --ask-become-pass cannot be combined with --provider.")
    if trial["spot_workers"] and trial["nodes"] in (1, _MASTERS):
        raise click.UsageError(f"--spot-workers needs a worker, and --nodes {trial['nodes']} creates only masters.")
    name = name if "name" in typed else f"verify-{secrets.token_hex(3)}"
    options = ClusterOptions(
        nodes=trial["nodes"],
        masters=_MASTERS if trial["nodes"] >= _MASTERS else 1,
        provider=provider,
        region=trial["region"],
        cloud=read_cloud_options(trial),
    )
    report = trial["report"] or Path(f"{name}.json")
    verify_provider(name, options, report, dry_run=trial["dry_run"], sure=trial["sure"], as_json=as_json)


def _verify_existing(name: str, *, cis: bool, as_json: bool) -> None:
    with working_on(name, as_json, changes=False) as work:
        if cis:
            report_cis(work)
            return
        checks = run_to_end(verify_cluster(work.run(), work.progress.line))
        if as_json:
            print_json({"event": "verified", "checks": [{"name": c.name, "ok": c.ok, "said": c.said} for c in checks]})
        if not all(check.ok for check in checks):
            raise click.exceptions.Exit(1)
