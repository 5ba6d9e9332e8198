"""Says what a plan does and what it cannot do. Pure."""

from collections.abc import Iterator, Sequence

from cluster.api.storage.classes import INSTANT_CLASS
from cluster.data.applications.changes.saved_objects import SavedObjects
from cluster.machinery.objects import Object
from federation.api.refs import ref_of
from federation.applications.command.claims import ClaimPlan
from federation.applications.command.node_limits import single_replica_limits
from federation.applications.command.plan import Plan
from federation.applications.description.objects import data_of, group_of
from federation.applications.description.settings import COPY_SECONDS
from federation.applications.description.spec import WEEKLY
from federation.placement.waits import FROM_OBJECTIVE, waits_of

_CONSISTENCY = {"Stopped": "while its Pods are stopped", "Live": "file by file, so a database may not start from it"}


def describe(plan: Plan) -> Object:
    """Return the plan as `--json` prints it."""
    return {
        "namespace": plan.options.namespace,
        "cluster": plan.primary,
        "standbys": list(plan.standbys),
        "steps": list(_steps(plan)),
        "contents": _contents(plan),
        "claims": [_claim(plan, claim) for claim in plan.claims],
        "limits": list(_limits(plan)),
    }


def lines(description: Object) -> Iterator[str]:
    standbys = " and then ".join(description["standbys"])
    yield f"Namespace {description['namespace']} runs in {description['cluster']}, and fails over to {standbys}."
    claims = [f"{claim['name']}: {claim['message']}" for claim in description["claims"]]
    contents = description["contents"]
    sections = {
        "Plan": description["steps"],
        "Taken over": _by_kind(contents["taken"]),
        "Written by programs, and restored with the data": _by_kind(contents["saved"]),
        "Declared, except for the keys that programs write, which are restored with the data": _by_kind(
            contents["filled"]
        ),
        f"Not declared by a person, and left in {description['cluster']}": _by_kind(contents["staying"]),
        "Claims": claims,
        "Limits": description["limits"],
    }
    for title, entries in sections.items():
        yield from [f"{title}:", *(f"  {entry}" for entry in entries)] if entries else ()


def _contents(plan: Plan) -> Object:
    takeover, contents, travels = plan.takeover, plan.takeover.contents, bool(plan.saving.entries)
    saved = [obj for obj in contents.saved if travels or obj["kind"] == "Secret"]
    lists = {
        "taken": takeover.taken,
        "saved": saved,
        "filled": contents.filled if travels else (),
        "staying": [*contents.staying, *(obj for obj in contents.saved if obj not in saved)],
        "outside": takeover.outside,
    }
    return {name: [ref._asdict() for ref in sorted(set(map(ref_of, objects)))] for name, objects in lists.items()}


def _by_kind(refs: Sequence[Object]) -> list[str]:
    kinds = sorted({ref["kind"] for ref in refs})
    return [f"{kind}: {', '.join(ref['name'] for ref in refs if ref['kind'] == kind)}" for kind in kinds]


def _when(schedule: str) -> str:
    return f"every {schedule.removeprefix('@every ')}" if schedule.startswith("@every ") else f'at "{schedule}"'


def _steps(plan: Plan) -> Iterator[str]:
    spec, data = plan.schedule["spec"], data_of(plan.policy)
    group, before = set(plan.options.group) - {plan.options.namespace}, set(group_of(plan.stored.policy))
    if group:
        yield f"Drill, move and fail over together with {', '.join(sorted(group))}."
    for name in sorted(before - group - {plan.options.namespace}):
        yield f"Drop {name} from the group, because it is not protected together with this namespace."
    if is_converted := bool(plan.options.convert and plan.convertible):
        later = "Claims that are created later get it too; no manifest needs a change."
        yield f"Convert {', '.join(plan.convertible)} to the StorageClass {INSTANT_CLASS}. {later}"
    yield from plan.takeover.steps(is_converted=is_converted)
    for missing in plan.classes:
        kind = f"as a copy of {missing.like}" if missing.like else "with instant copies"
        yield f"Create the StorageClass {missing.name} in {missing.cluster}, {kind}."
    yield from plan.repository.steps
    yield f"Back up {_when(spec['schedule'])} to {plan.repository.url}/{plan.options.namespace}."
    for each in plan.own_schedules:
        yield (
            f"Suspend BackupSchedule {each.name} in {each.cluster}, which would not follow the application. Its "
            f"backups stay in {each.repository}."
        )
    if kinds := sorted(SavedObjects.of(spec).kinds):
        yield f"Restore with the data what programs write of these kinds, now and later: {', '.join(kinds)}."
    if plan.takeover.contents.has_account:
        yield "Restore the settings of the ServiceAccount default with the data. Keep changing it in the member."
    if plan.is_warm and "warmStandby" in data:
        yield "Keep a warm standby, with recovery points."
        if gibibytes := sum(claim.size for claim in plan.claims if not claim.omitted) / 2**30:
            yield f"Reserve {gibibytes:,.1f} GiB in the standby. With the points, each site can take three times that."
    if data.get("fencing"):
        yield "Stop the application in a site that is cut off, before another one starts it."
    if data.get("timers") == FROM_OBJECTIVE:
        seconds, delay = data["objectives"]["recoverySeconds"], waits_of(plan.policy["spec"]["failover"]).delay
        yield f"Fail over after about {delay} s without contact, to recover within {seconds} s."
    if limit := data.get("maxAgeSeconds"):
        yield f"Lose at most {limit} s of writes. Beyond that limit, only a person starts the failover."
    if drill := spec.get("drill"):
        proof = "runs your check" if "check" in drill else "waits for ready Pods"
        when = "weekly" if drill["schedule"] == WEEKLY else _when(drill["schedule"])
        yield f"Drill now, and afterwards {when}: the standby starts a copy of the application, and {proof}."
    if plan.receivers:
        loss = data["objectives"].get("lossSeconds")
        example = f", such as a possible loss of over {loss} s of writes" if loss is not None else ""
        yield f"Notify {', '.join(plan.receivers)} of problems{example}."


def _claim(plan: Plan, claim: ClaimPlan) -> Object:
    is_converted = bool(plan.options.convert and claim.downtime)
    is_warm = plan.is_warm and not claim.omitted
    return {
        "name": claim.name,
        "storageClass": claim.storage_class,
        "copy": "None" if claim.omitted else "WarmStandby" if is_warm else "Backup",
        "conversionDowntime": claim.downtime or None,
        "message": "; ".join(filter(None, (_copying(plan, claim, is_converted), *_conversion(claim, is_converted)))),
    }


def _copying(plan: Plan, claim: ClaimPlan, is_converted: bool) -> str:
    if claim.omitted:
        return f"not copied, because {claim.omitted}"
    spec = plan.schedule["spec"]
    if plan.is_warm:
        seconds = data_of(plan.policy).get("warmStandby", {}).get("intervalSeconds", COPY_SECONDS)
        return f"copied to the standby every {seconds} s"
    backed_up = f"only backed up, {_when(spec['schedule'])}"
    if (consistency := spec.get("consistency")) in _CONSISTENCY:
        return f"{backed_up}, {_CONSISTENCY[consistency]}"
    if consistency == "Hooks" or (claim.problem and not is_converted):
        risk = "a database may not start from it, and the namespace is AtRisk (see --consistency)"
        return f"{backed_up}, file by file; if they change meanwhile, {risk}"
    return f"{backed_up}, at one instant"


def _conversion(claim: ClaimPlan, is_converted: bool) -> Iterator[str]:
    if claim.not_convertible:
        yield f"it lacks instant copies, and cannot be converted: {claim.not_convertible}"
    elif claim.downtime:
        how = "it is converted first" if is_converted else "--convert gives it instant copies"
        yield f"{how}; downtime: {claim.downtime}"


def _limits(plan: Plan) -> Iterator[str]:
    yield from (*plan.takeover.limits, *plan.limits, *plan.repository.limits)
    classes = {claim.name: claim.storage_class for claim in plan.claims}
    classes |= dict.fromkeys(plan.convertible if plan.options.convert else (), INSTANT_CLASS)
    yield from single_replica_limits([*plan.stored.workloads, *plan.takeover.contents.promoted], classes)
    if plan.is_warm and not (plan.claims or plan.options.group):
        yield f"There is no claim yet. A warm standby needs a class with instant copies, such as {INSTANT_CLASS}."
    if not plan.is_warm and any(claim.downtime or claim.not_convertible for claim in plan.claims):
        yield "A warm standby and recovery points need instant copies of all claims. A failover restores a backup."
    if not plan.receivers:
        yield "No receiver gets the federation's messages. Add one with --notify."
