"""`provision verify --provider`: the confirmation, the cleanup after any kind of end, and the output."""

import asyncio
import contextlib
import dataclasses
import json
import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType

import click

from cluster.cli_support.operator_files import is_output_closed
from cluster.wording import pluralize
from inventory.model import Provider
from provisioner.actions.describe import ClusterOptions, DescribedCluster, describe_options
from provisioner.actions.provider_check.report import Results, Status, shareable_report
from provisioner.actions.provider_check.trial import Trial
from provisioner.cli.frame import ConnectionOptions, confirm, home_of, new_run, print_json, reported, run_to_end
from provisioner.errors import InventoryError
from provisioner.phases.operator_files import read_operator_files
from provisioner.progress import Progress
from provisioner.run import Run
from provisioner.state import ClusterHome

_INTERRUPTED = 130


def verify_provider(
    name: str, options: ClusterOptions, report: Path, *, dry_run: bool, sure: bool, as_json: bool
) -> None:
    with reported(as_json) as progress:
        home, results = home_of(name), Results(progress.line)
        _require_possible(home, options, report)
        cluster = describe_options(home, options)
        trial = Trial(home, cluster, lambda current: _new_run(home, current, progress), results)
        cost, machines = run_to_end(trial.estimate_cost()), len(cluster.spec.hosts)
        progress.end()
        if as_json:
            print_json({"event": "estimate", "cluster": name, "machines": machines, "cost": cost})
        else:
            click.echo(_estimate(name, machines, cost, has_load_balancer=cluster.spec.cloud is not None))
        if dry_run:
            return
        _confirm(progress, sure=sure, as_json=as_json)
        _require_possible(home, options, report)  # the prompt may have waited for a long time
        facts, is_interrupted = trial.facts(), False
        with report.open("x") as file, home.lock():
            progress.line(f"if this command is killed, run `{home.command('destroy')}` to delete the cluster")
            try:
                _run_and_clean_up(trial, results)
            except* (KeyboardInterrupt, asyncio.CancelledError):
                is_interrupted = True
            finally:
                content = shareable_report(facts, results, os.environ)
                file.write(json.dumps(content, indent=2) + "\n")
                if home.path.exists():
                    progress.line(f"warning: the cluster remains and may be billed. Run `{home.command('destroy')}`.")
        progress.end()
        if as_json:
            print_json({"event": "provider_verified", "report": str(report), **content})
        else:
            click.echo(f"{', '.join(f'{results.count(status)} {status}' for status in Status)}. Report: {report}")
        if not content["passed"]:
            raise click.exceptions.Exit(_INTERRUPTED if is_interrupted else 1)


def _new_run(home: ClusterHome, cluster: DescribedCluster, progress: Progress) -> Run:
    run = new_run(home, cluster, progress, ConnectionOptions())
    return dataclasses.replace(run, operator_files=read_operator_files(run.spec))


def _require_possible(home: ClusterHome, options: ClusterOptions, report: Path) -> None:
    if not Provider(options.provider).makes_machines:
        raise InventoryError(
            f"provider {options.provider} cannot be verified",
            why="it creates no machines",
            next_step="Check your hosts with `provision preflight`, and a cluster with `provision verify NAME`.",
        )
    if home.path.exists() or home.has_snapshots():
        raise InventoryError(
            f"the name {home.name} is in use",
            why="--provider creates a temporary cluster and destroys it",
            next_step="Omit the name, or omit --provider to test the existing cluster.",
        )
    if os.path.lexists(report) or not os.access(report.parent, os.W_OK):
        raise InventoryError(
            f"cannot write the report to {report}",
            why="it exists" if os.path.lexists(report) else "its directory is missing or not writable",
            next_step="Specify another file with --report.",
        )


def _estimate(name: str, machines: int, cost: str, *, has_load_balancer: bool) -> str:
    plan = f"This creates cluster {name} on {pluralize(machines, 'machine')}, tests it and destroys it."
    if not cost:
        return f"{plan}\nThe provider reports no cost."
    more = " One check also creates a load balancer for a Service." if has_load_balancer else ""
    return f"{plan}\nEstimated cost while it exists: {cost}. One hour costs about 1/700 of that.{more}"


def _confirm(progress: Progress, *, sure: bool, as_json: bool) -> None:
    """Unlike other commands, this one does not assume that a script agrees, because its name suggests no cost."""
    if not sure and (as_json or not (sys.stdin.isatty() and sys.stdout.isatty())):
        raise InventoryError(
            "nothing was created", why="there is no terminal to ask for confirmation", next_step="Add --yes."
        )
    confirm(progress, "The cluster is also destroyed after a failure or Ctrl-C.", sure=sure, as_json=as_json)


def _run_and_clean_up(trial: Trial, results: Results) -> None:
    """The cleanup has its own event loop, so that it starts after all pending calls to the provider have returned."""
    try:
        with _recording_early_end("checks", results), _on_hangup(_terminate):
            run_to_end(trial.create_and_check())
    finally:
        with _recording_early_end("cleanup", results), _on_hangup(signal.SIG_IGN):
            try:
                run_to_end(trial.clean_up())
            except* OSError:
                if not _discard_closed_output():
                    raise
                run_to_end(trial.clean_up())


@contextlib.contextmanager
def _recording_early_end(name: str, results: Results) -> Iterator[None]:
    try:
        yield
    except BaseException as error:
        _discard_closed_output()
        results.add(name, Status.FAILED, repr(error) if isinstance(error, Exception) else "interrupted")
        raise


def _discard_closed_output() -> bool:
    """Keep a closed terminal or pipe from stopping the cleanup. Return whether the output was closed."""
    if not is_output_closed():
        return False
    with open(os.devnull, "w") as nowhere:
        for descriptor in (1, 2):
            os.dup2(nowhere.fileno(), descriptor)
    return True


def _terminate(_signal: int, _frame: FrameType | None) -> None:
    """A closing terminal may send SIGHUP twice."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.raise_signal(signal.SIGTERM)


@contextlib.contextmanager
def _on_hangup(handler: Callable[[int, FrameType | None], None] | signal.Handlers) -> Iterator[None]:
    before = signal.getsignal(signal.SIGHUP)
    if before is not signal.SIG_IGN:  # as under nohup
        signal.signal(signal.SIGHUP, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, before)
