"""Implements `federate protect`: plans, asks, writes the objects, and follows them until the namespace is Protected."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from cluster.backups.errors import BackupError
from cluster.cli_support.notification_test import request_test, result_lines
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Forbidden, Invalid
from cluster.waiting import Wait
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.errors import FederateError, UnreachableError
from federation.failover.status.preparedness import describe_preparedness
from federation.host.protection import changes, description, removal
from federation.host.protection.claims import Converter
from federation.host.protection.objects import for_repository
from federation.host.protection.options import Options
from federation.host.protection.plan import Federation, Plan, make_plan, read_stored
from federation.host.protection.progress import POLL_SECONDS, Progress
from federation.host.protection.services import removal_warnings
from federation.membership.storage_classes import StorageClassError
from federation.migration.progress import Unfinished
from federation.migration.promote import Refused


@dataclass(frozen=True, kw_only=True, slots=True)
class Protector:
    """Every method raises FederateError, and returns what `--json` prints."""

    federation: Federation
    converter: Converter
    report: Callable[[str], None]
    confirm: Callable[[str], None] = lambda _: None
    """Raises FederateError if the user declines."""
    accepts: Callable[[str], bool] = lambda _: False
    """Asks about something optional."""

    async def preview(self, options: Options) -> Object:
        plan = await self._plan(options)
        return {**description.describe(plan), "objects": list(map(for_repository, (plan.policy, plan.schedule)))}

    async def protect(self, options: Options, seconds: float) -> Object:
        """With no `seconds`, it does not wait for the result."""
        plan = await self._plan(options)
        if plan.convertible and not options.convert and self.accepts(f"Convert {', '.join(plan.convertible)} now?"):
            plan = await self._plan(options := replace(options, convert=True))
        self.confirm("Continue?")
        described = description.describe(plan)
        with _explained(f"namespace {options.namespace} is not protected yet"):
            if options.convert and plan.convertible:
                await self.converter.convert(plan.primary, options.namespace, plan.convertible)
            # The application may have changed while the user read the plan, and a conversion replaces its claims.
            chosen = replace(options, cluster=plan.primary, convert=False)
            confirmed, plan = plan, await make_plan(self.federation, chosen, self.converter)
            if changed := plan.takeover.changes_since(confirmed.takeover):
                raise FederateError(
                    f"namespace {options.namespace} is not protected yet",
                    why=f"these objects in {plan.primary} have changed since the plan was shown: {', '.join(changed)}",
                    next_step="Run the same command again, and review its plan.",
                )
            await changes.execute(self.federation, plan, self.report)
            if plan.notifications is not None:
                errors = await request_test(self.federation.client, SYSTEM_NAMESPACE, FederateError)
                described["receivers"] = [{"name": name, "error": error} for name, error in errors.items()]
                for line in result_lines(errors):
                    self.report(f"Test message to {line}")
            if not seconds:
                self.report("The objects are written. `federate status` shows when the namespace is Protected.")
                return {**described, "data": None}
            progress = Progress(self.federation, plan, self.report, Wait(seconds, POLL_SECONDS))
            has_application = await progress.follow()
        for line in _result(plan, progress.summary) if has_application else _next_steps(plan):
            self.report(line)
        return {**described, "data": progress.summary}

    async def _plan(self, options: Options) -> Plan:
        with _explained("nothing was changed"):
            plan = await make_plan(self.federation, options, self.converter)
        for line in description.lines(description.describe(plan)):
            self.report(line)
        return plan

    async def remove(self, namespace: str, *, dry_run: bool) -> Object:
        client = self.federation.client
        with _explained(f"the protection of namespace {namespace} was not removed"):
            steps: list[str] = []
            # The application may fail over while the user reads the steps, which then need a new answer.
            while (
                current := removal.removal_steps(namespace, stored := await read_stored(client, namespace))
            ) != steps:
                for line in (steps := current):
                    self.report(line)
                if steps and (member := self.federation.ready.get(stored.data.get("cluster", ""))):
                    for line in await removal_warnings(member, [namespace]):
                        self.report(f"Warning: {line}")
                if steps and not dry_run:
                    self.confirm(f"Remove the protection of namespace {namespace}?")
            if not dry_run:
                cluster = removal.fenced_cluster(stored)
                if steps:
                    await removal.remove(client, namespace, stored)
                await removal.wait_until_unfenced(self.federation, namespace, cluster)
        if not (steps and dry_run):
            self.report(f"Namespace {namespace} is {'no longer' if steps else 'not'} protected.")
        return {"namespace": namespace, "steps": steps}


def _result(plan: Plan, summary: Object) -> Iterator[str]:
    namespace, secret = plan.options.namespace, plan.schedule["spec"]["repository"]["secretName"]
    if plan.stored.schedule is None:
        yield f"Keep a copy of Secret {namespace}/{secret} outside your sites. Its password opens the backups."
    yield from (f"Warning: {warning['message'].rstrip('.')}." for warning in summary["warnings"])
    yield from (f"{line[0].upper()}{line[1:]}." for line in describe_preparedness(summary))
    yield f"Namespace {namespace} is {summary['state']}."


def _next_steps(plan: Plan) -> Iterator[str]:
    yield f"Namespace {plan.options.namespace} has no workload yet. Deploy it at the federation."
    yield "It is protected from its start. Repeat this command then, to follow its first copy and drill."


@contextlib.contextmanager
def _explained(what: str) -> Iterator[None]:
    again = "Fix the cause, and run the same command again."
    try:
        yield
    except (Refused, Unfinished, BackupError, StorageClassError, Forbidden, Invalid) as error:
        raise FederateError(what, why=str(error), next_step=again) from error
    except (ApiError, TimeoutError) as error:
        why = str(error) or "the request timed out"
        raise UnreachableError(what, why=why, next_step="Run the same command again to resume.") from error
