"""The text about one application in `federate status`. Pure."""

import datetime as dt
from collections.abc import Iterator, Sequence

from cluster.api.printers.ages import human_duration
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.wording import pluralize
from federation.api.records.reasons import Reason
from federation.applications.decisions.findings import id_in
from federation.applications.status.groups import parts_of
from federation.applications.status.preparedness import describe_objective, describe_preparedness
from federation.applications.status.summary import operation_text

_RECENT = dt.timedelta(days=1)


def status_lines(summaries: Sequence[Object], now: dt.datetime, *, details: bool) -> Iterator[str]:
    """Yield one entry for each application. That of a group has the lines of all its namespaces."""
    for parts in (parts_of(summary, summaries) for summary in summaries if summary is parts_of(summary, summaries)[0]):
        ages = [each["backupAgeSeconds"] for each in parts]
        backup = "no backup" if None in ages else f"the last backup is {human_duration(max(ages))} old"
        clusters = " and ".join(sorted({each["cluster"] for each in parts} - {""}))
        facts = filter(None, (clusters and f"in {clusters}", backup, parts[0]["state"]))
        names = ", ".join(f"{each['namespace']}/{each['name']}" for each in parts)
        yield f"Data of {names}: {'; '.join(facts)}"
        for each in parts:
            label = f"{each['namespace']}: " * (len(parts) > 1)
            yield from (f"  {label}{line}" for line in (detailed_status(each) if details else brief_status(each, now)))


def brief_status(summary: Object, now: dt.datetime) -> Iterator[str]:
    """Yield the main reason for the state with its command, and what a recent failover has lost."""
    holds, warnings, restore = summary["holds"], summary["warnings"], summary["lastRestore"]
    if summary["down"] and not (holds and holds[0]["reason"] in (Reason.APPLICATION_DOWN, Reason.STARTING)):
        yield f"the application is down: {summary['down']}"
    if holds:
        yield describe_hold(holds[0])
    elif operation := summary["operation"]:
        yield operation_text(**operation)
    elif prediction := summary["prediction"]:
        yield f"if {summary['cluster']} or one of its nodes is lost, the application {prediction['message']}"
    if restore and now - parse_time(restore["switchTime"]) < _RECENT:
        yield restore["message"]
    yield from (kept["messages"][-1] for kept in summary["unmergedWrites"] if kept["messages"])
    missed = ((key, each) for key, each in (summary["objectives"] or {}).items() if each["met"] is False)
    yield from (f"warning: {describe_objective(*each)}" for each in missed if not (holds or summary["operation"]))
    shown = [] if holds or summary["operation"] else warnings[:1]
    shown += [each for each in warnings if id_in(each["command"]) and each not in shown and not summary["operation"]]
    yield from (f"warning: {describe_warning(warning)}" for warning in shown)
    if more := len(holds[1:]) + len(warnings) - len(shown):
        yield f"{pluralize(more, 'more note')}: federate status --details"


def describe_warning(warning: Object) -> str:
    return str(warning["message"]) + f"; to acknowledge it: {warning['command']}" * bool(id_in(warning["command"]))


def describe_hold(hold: Object) -> str:
    """Describe a hold with its command. A wait that ends by itself says when."""
    if id_in(hold["command"]):
        return describe_warning(hold)
    if hold["until"]:
        verb = "the operation fails if that lasts until" if hold["reason"] == Reason.STARTING else "this wait ends at"
        sooner = f"; to continue now: {hold['command']}" if hold["command"] else ""
        return f"{hold['message']}; {verb} {hold['until']}{sooner}"
    return str(hold["message"]) + (f"; to continue: {hold['command']}" if hold["command"] else "")


def detailed_status(summary: Object) -> list[str]:
    """Return all that explains a summary."""
    texts = [f"the application is down: {summary['down']}"] if summary["down"] and summary["operation"] else []
    texts += [operation_text(**summary["operation"])] if summary["operation"] else []
    texts += map(describe_hold, summary["holds"])
    for place in summary["places"]:
        unusable = f", but {place['obstacle']}" if place["obstacle"] else ""
        texts.append(f"{'choice' if place == summary['prediction'] else 'otherwise'}: it {place['message']}{unusable}")
    texts += (f"claim {each['name']} is on node {each['node']}" for each in summary["claims"] if each["node"])
    texts += [summary["lastRestore"]["message"]] if summary["lastRestore"] else []
    if (standby := summary.get("standby")) and standby["time"]:
        texts.append(f"the warm standby in {standby['cluster']} has a copy from {standby['ageSeconds']} s ago")
        texts += (f"  but its claim {each['name']} is from {each['time']}" for each in standby["olderClaims"])
    for kept in summary["unmergedWrites"]:
        texts += kept["messages"]
        if kept["until"]:
            names = " ".join(f"pvc/{claim}" for claim in kept["claims"])
            scope = f"-n {summary['namespace']} --cluster {kept['cluster']}"
            texts.append(f"  to discard them: federate retained delete {names} {scope}")
    texts += describe_preparedness(summary)
    return [*texts, *(f"warning: {describe_warning(warning)}" for warning in summary["warnings"])]
