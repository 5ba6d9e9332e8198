"""The `provision verify` command, which checks a cluster, a bucket or a provider."""

import os
import secrets
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from cluster.data.errors import BackupError
from cluster.data.repositories.repository import CA, Bucket, parse_location
from provisioner.actions.cluster.verify import verify_cluster
from provisioner.actions.cluster.verify_bucket import verify_bucket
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
@click.option("--bucket", metavar="URL", help="Test the bucket s3:https://HOST/BUCKET/PREFIX instead.")
@click.option(
    "--cacert",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The CA certificate of the bucket's server.",
)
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
def verify(
    name: str, cis: bool, bucket: str | None, cacert: Path | None, as_json: bool, provider: str | None, **trial: Any
) -> None:
    """
    Run a smoke test: deploy a workload on two nodes, check it, and delete it.

    With --bucket, try the requests of backups, fencing, off-site copies and shared state in a temporary directory of
    the bucket. The keys are read from $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY.

    With --provider, check a provider instead: create a temporary cluster, test it, destroy it, and write a report.
    The cluster gets a random name unless you specify NAME.
    """
    context = click.get_current_context()
    typed = {key for key in context.params if context.get_parameter_source(key) is ParameterSource.COMMANDLINE}
    if bucket is not None and (cis or provider):
        raise click.UsageError("--bucket cannot be combined with --cis or --provider.")
    if cacert and bucket is None:
        raise click.UsageError("--bucket is required with --cacert.")
    if provider is None:
        if misplaced := [option.opts[0] for option in context.command.params if option.name in typed & trial.keys()]:
            raise click.UsageError(f"--provider is required with {', '.join(misplaced)}.")
        _verify_existing(name, None if bucket is None else _bucket(bucket, cacert), cis=cis, as_json=as_json)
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


def _bucket(url: str, cacert: Path | None) -> Bucket:
    expected = click.BadParameter("expected s3:https://HOST/BUCKET/PREFIX", param_hint="--bucket")
    if url.startswith("s3://"):
        raise expected
    try:
        location = parse_location(url, {**os.environ, CA: cacert.read_text(errors="replace") if cacert else ""})
    except BackupError as error:
        raise click.BadParameter(error.why, param_hint="--bucket") from error
    if not isinstance(location, Bucket):
        raise expected
    return location


def _verify_existing(name: str, bucket: Bucket | None, *, cis: bool, as_json: bool) -> None:
    with working_on(name, as_json, changes=False) as work:
        if cis:
            report_cis(work)
            return
        run = work.run()
        if bucket is None:
            checks = run_to_end(verify_cluster(run, work.progress.line))
        else:
            checks = work.finish(run, verify_bucket(run, bucket, work.progress.line))
        if as_json:
            print_json({"event": "verified", "checks": [{"name": c.name, "ok": c.ok, "said": c.said} for c in checks]})
        if not all(check.ok for check in checks):
            raise click.exceptions.Exit(1)
