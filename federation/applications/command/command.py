"""Implements `federate protect`: plans, asks, writes the objects, and follows them until the namespace is Protected."""

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from cluster.cli_support.notification_test import request_test, result_lines
from cluster.data.errors import BackupError
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import ApiError, Forbidden, Invalid
from cluster.waiting import Wait
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.applications.command import changes, description, groups, own_schedules, removal
from federation.applications.command.claims import Converter
from federation.applications.command.declaring import application_object, home_of
from federation.applications.command.options import Options
from federation.applications.command.plan import Federation, Plan, Stored, make_plan, read_stored
from federation.applications.command.progress import POLL_SECONDS, Progress
from federation.applications.command.services import separation_warnings
from federation.applications.decisions.findings import id_in
from federation.applications.description.objects import group_of
from federation.applications.description.spec import Protection
from federation.applications.inventory.services import ServiceUse
from federation.applications.status.preparedness import describe_preparedness
from federation.applications.status.text import describe_warning
from federation.errors import FederateError, UnreachableError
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
        plans = await self._plan(options)
        protections = {plan.options.namespace: plan.protection for plan in plans}
        own = home_of([each for plan in plans if (each := plan.stored.application)], protections, options.namespace)
        objects = [_for_repository(obj) for plan in plans for obj in (plan.policy, plan.schedule)]
        objects.append(application_object(own, protections))
        return {**_combined(list(map(description.describe, plans))), "objects": objects}

    async def protect(self, options: Options, seconds: float) -> Object:
        """With no `seconds`, it does not wait for the result."""
        plans, named = await self._plan(options), (options.namespace, *options.group)
        convertible = [claim for plan in plans if plan.options.namespace in named for claim in plan.convertible]
        if convertible and not options.convert and self.accepts(f"Convert {', '.join(convertible)} now?"):
            plans = await self._plan(options := replace(options, convert=True))
        self.confirm("Continue?")
        described = list(map(description.describe, plans))
        with _explained(f"namespace {options.namespace} is not protected yet"):
            # Namespaces that are protected without a spec stay in the group until it is their turn.
            fallback = {plan.options.namespace: plan.protection for plan in plans if plan.stored.schedule}
            plans = [await self._carry_out(*each, fallback) for each in zip(plans, described, strict=True)]
            if not seconds:
                self.report("The objects are written. `federate status` shows when the namespace is Protected.")
                return _combined([{**each, "data": None} for each in described])
            wait = Wait(seconds, POLL_SECONDS)
            parts = [Progress(self.federation, plan, self.report, wait) for plan in plans]
            has_application = await parts[0].follow(parts[1:])
        for part in parts:
            for line in _result(part.plan, part.summary) if has_application else _next_steps(part.plan):
                self.report(line)
        return _combined([{**each, "data": part.summary} for each, part in zip(described, parts, strict=True)])

    async def _carry_out(self, plan: Plan, described: Object, fallback: Mapping[str, Protection]) -> Plan:
        """Protect one namespace, and return the plan that they come from."""
        options = plan.options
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
        await changes.execute(self.federation, plan, fallback, self.report)
        if plan.stored.schedule is None:  # now, because the command may end before the namespace is Protected
            secret = f"{options.namespace}/{plan.schedule['spec']['repository']['secretName']}"
            self.report(f"Keep a copy of Secret {secret} outside your sites. Its password opens the backups.")
        if plan.notifications is not None:
            errors = await request_test(self.federation.client, SYSTEM_NAMESPACE, FederateError)
            described["receivers"] = [{"name": name, "error": error} for name, error in errors.items()]
            for line in result_lines(errors):
                self.report(f"Test message to {line}")
        return plan

    async def _plan(self, options: Options) -> list[Plan]:
        with _explained("nothing was changed"):
            plans = await groups.plan_group(
                self.federation, options, lambda each: make_plan(self.federation, each, self.converter)
            )
        for line in (line for plan in plans for line in description.lines(description.describe(plan))):
            self.report(line)
        return plans

    async def remove(self, namespace: str, *others: str, dry_run: bool) -> Object:
        """Remove the protection of each namespace in turn."""
        names = list(dict.fromkeys((namespace, *others)))
        return _combined([await self._remove(name, names, dry_run=dry_run) for name in names])

    async def _remove(self, namespace: str, removed: Collection[str], *, dry_run: bool) -> Object:
        def consequence(use: ServiceUse) -> str:
            is_affected = use.service.namespace == namespace and use.user.namespace not in removed
            return "which will no longer fail over" * is_affected

        client = self.federation.client
        with _explained(f"the protection of namespace {namespace} was not removed"):
            steps: list[str] = []
            # The application may fail over while the user reads the steps, which then need a new answer.
            while (
                current := removal.removal_steps(namespace, stored := await read_stored(client, namespace))
            ) != steps:
                for line in (steps := current):
                    self.report(line)
                if steps:
                    await self._warn(namespace, stored, consequence)
                if steps and not dry_run:
                    self.confirm(f"Remove the protection of namespace {namespace}?")
            if not dry_run:
                cluster = removal.fenced_cluster(stored)
                if steps or stored.application:
                    await groups.leave(client, namespace, stays_protected=False)
                    await self._resume_own_schedules(namespace, stored)
                    await removal.remove(client, namespace, stored)
                await removal.wait_until_unfenced(self.federation, namespace, cluster)
        if not (steps and dry_run):
            self.report(f"Namespace {namespace} is {'no longer' if steps else 'not'} protected.")
        return {"namespace": namespace, "steps": steps}

    async def _resume_own_schedules(self, namespace: str, stored: Stored) -> None:
        if member := self.federation.ready.get(stored.cluster):
            for name in await own_schedules.resume(member, namespace):
                self.report(f"BackupSchedule {name} in {stored.cluster} runs again.")

    async def leave(self, namespace: str, *, dry_run: bool) -> Object:
        """Take the namespace out of its group. It and the others stay protected."""
        client = self.federation.client
        with _explained(f"namespace {namespace} has not left its group"):
            stored = await read_stored(client, namespace)
            if not (others := [name for name in group_of(stored.policy) if name != namespace]):
                self.report(f"Namespace {namespace} is in no group.")
                return {"namespace": namespace, "steps": []}

            def consequence(use: ServiceUse) -> str:
                ends = {use.user.namespace, use.service.namespace}
                return "and will be AtRisk" * (namespace in ends and not ends.isdisjoint(others))

            self.report(step := f"Drill, move and fail over {namespace} without {', '.join(others)}.")
            await self._warn(namespace, stored, consequence)
            if not dry_run:
                self.confirm(f"Take namespace {namespace} out of its group?")
                await groups.leave(client, namespace, stays_protected=True)
                self.report(f"Namespace {namespace} has left its group, and keeps its backups and its standby.")
        return {"namespace": namespace, "steps": [step]}

    async def _warn(self, namespace: str, stored: Stored, consequence: Callable[[ServiceUse], str]) -> None:
        if member := self.federation.ready.get(stored.cluster):
            for line in await separation_warnings(member, namespace, consequence):
                self.report(f"Warning: {line}")


def _for_repository(obj: Object) -> Object:
    """Return the object for a Git repository, without the request for a single drill."""
    copy = copy_object(obj)
    copy["spec"].get("drill", {}).pop("request", None)
    return copy


def _combined(results: Sequence[Object]) -> Object:
    """Return the first namespace's result, with those of the others under `group`."""
    return {**results[0], "group": list(results[1:])} if results[1:] else results[0]


def _result(plan: Plan, summary: Object) -> Iterator[str]:
    for warning in summary["warnings"]:
        yield f"Warning: {describe_warning(warning).rstrip('.')}{'' if id_in(warning['command']) else '.'}"
    yield from (f"{line[0].upper()}{line[1:]}." for line in describe_preparedness(summary))
    yield f"Namespace {plan.options.namespace} is {summary['state']}."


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
