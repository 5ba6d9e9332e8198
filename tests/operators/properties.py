"""What must hold after each step of a history. The checks use only the output of commands, and the operator's files."""

import datetime as dt
import json
import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from cluster.api.storage.replicas import GIVE_UP_NODE
from cluster.clock import utc_now
from tests.operators.site import Ability, Failpoint, Result
from tests.operators.team import Team

REJECTED = (2, 3)
"""The exit codes for invalid input and for unfit hosts."""
MAX_ADVICE = 10
_AFTER_LOSS = re.compile(r"After a permanent loss, run `provision ([^`]+)`")
_TEMPORARY = re.compile(r"snapshots/\..*")
_KEY_FILES = ("ca.key", "etcd/ca.key", "front-proxy-ca.key", "sa.key", "snapshot.key")
_NOT_STATE = ("ledger", "lock", "known_hosts", "shared-state.json", "shown.json")
"""Logs, locks and records of what was observed."""


class LostError(AssertionError):
    """A key or data is lost."""


class RejectedChangeError(AssertionError):
    """A rejected command or a dry run changed something."""


class BadAdviceError(AssertionError):
    """The advice of `provision status` does not make the cluster healthy."""


class PendingChangeError(AssertionError):
    """Applying the output of `provision inventory` would change a healthy cluster."""


def fingerprint(team: Team) -> Mapping[str, object]:
    state = team.site.state(team.operator)
    # The disks of running machines change constantly. The site's fingerprint covers the files that Hanse installs.
    paths = (path for entry in state.glob("*") if entry.name != "machines" for path in (entry, *entry.rglob("*")))
    files = [path for path in paths if path.name not in _NOT_STATE] if team.status else []
    files = [path for path in files if not (team.status["offsite"] and path.suffix == ".snapshot")]  # downloads
    return {
        **team.site.fingerprint(),
        **{str(path.relative_to(state)): path.read_bytes() for path in files if path.is_file()},
    }


def run_checked(team: Team, arguments: Sequence[str], kill_at: Failpoint = 0) -> Result:
    """Run a command, and check that it changed nothing if it was rejected or is a dry run."""
    before = fingerprint(team)
    result = team.run(arguments, kill_at)
    if result.exit_code in REJECTED or "--dry-run" in arguments:
        after = fingerprint(team)
        # Whichever command next takes the lock deletes the temporary files of one that was killed.
        before = {name: value for name, value in before.items() if name in after or not _TEMPORARY.fullmatch(name)}
        if changed := sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name)):
            raise RejectedChangeError(f"the command changed {', '.join(changed[:8])}")
    return result


def pinned_to_plan(team: Team, arguments: Sequence[str]) -> Sequence[str]:
    """Return the arguments with the digest of their dry run."""
    if not arguments or {"autoscale", "protect"} & {*arguments[:2]}:  # they have no digest
        return arguments
    result = run_checked(team, [*arguments, "--dry-run"])
    assert result.exit_code == 0, "the dry run of a valid command fails"
    return [*arguments, f"--plan={result.events[-1]['digest']}"]


def check_inventory_is_applied(team: Team) -> None:
    """The printed inventory plans no change, also with its hosts in reverse order and without their roles."""
    inventory = team.inventory()
    if "hosts" in inventory:
        hosts = reversed(inventory["hosts"])
        inventory["hosts"] = [host if team.site.is_federation else host | {"roles": None} for host in hosts]
    plan = team.succeed("cluster", team.cluster, team.inventory_option(inventory), "--dry-run").events[-1]
    if changes := [f"{change['host']}: {change['what']}" for change in plan["changes"]]:
        raise PendingChangeError("; ".join(changes[:8]))


def follow_advice(team: Team, kill_at: Failpoint = 0) -> None:
    """Do what `provision status` advises until it advises nothing. `kill_at` applies to the first command."""
    for _ in range(MAX_ADVICE):
        result = team.run(["status", team.cluster])
        status = result.events[-1]
        if "advice" not in status:
            arguments = _without_status(team, status)
        elif status["advice"] and _is_accepted(status):
            finding, until = status["advice"][0]["finding"], utc_now() + dt.timedelta(days=1)
            arguments = ["status", team.cluster, f"--acknowledge={finding}", f"--until={until:%Y-%m-%d}"]
        elif status["advice"]:
            arguments = _prepare(team, status["advice"][0])
        elif faults := _faults(team, status):
            raise BadAdviceError(f"status advises nothing, but {faults[0]}")
        else:
            team.status, team.remedy, team.lost = status, (), set()
            return
        if arguments and (result := _run_advised(team, arguments, kill_at)).exit_code > 0:
            has_ended_move = re.search("so the move was canceled|files from before the move are kept", str(result))
            if not (has_ended_move and team.lost):
                raise BadAdviceError(f"the advised command fails: {result}")
        kill_at = 0
    raise BadAdviceError(f"the cluster is not healthy after {MAX_ADVICE} advised commands")


def _run_advised(team: Team, arguments: Sequence[str], kill_at: Failpoint) -> Result:
    """The inventory lacks a worker that was being removed, and a restore on new hosts asks for it."""
    result = run_checked(team, giving_up_data(team, arguments), kill_at)
    if "To keep a worker with its Pods and volumes, list it" not in str(result):
        return result
    inventory = json.loads(Path(arguments[-1].removeprefix("--inventory=")).read_text())
    inventory["hosts"] += [team.known_hosts[name] for name in re.findall(r"(\S+): SSH login succeeds", str(result))]
    before = arguments[:-1] if arguments[-1].startswith("--") else arguments[:-2]
    return run_checked(team, [*before, team.inventory_option(inventory)], kill_at)


def giving_up_data(team: Team, arguments: Sequence[str]) -> Sequence[str]:
    """Add --delete-volumes if the command asks for it, and a claim has really lost its only copy."""
    may_delete = team.site.exposed_claims() and "nodes" in arguments[:1] and "--delete-volumes" not in arguments
    if may_delete and "--delete-volumes" in str(run_checked(team, [*arguments, "--dry-run"])):
        return [*arguments, "--delete-volumes"]
    return arguments


def _is_accepted(status: Mapping[str, Any]) -> bool:
    """The operator accepts claims without a backup, and a replicated claim on the only node."""
    finding, nodes = status["advice"][0]["finding"], [host for host in status["hosts"] if "node" in host["roles"]]
    return bool(finding.startswith("NoBackup.") or (len(nodes) == 1 and finding.startswith("NoOtherNode.")))


def _without_status(team: Team, error: Mapping[str, Any]) -> Sequence[str]:
    """Return the command to run while the operator has no record of the cluster."""
    if resume := re.search(r"Run `provision ([^`]+)` again", error.get("next_step", "")):
        return shlex.split(resume[1])
    if (
        not team.remedy
        or error.get("what") != f"there is no {'federation' if team.site.is_federation else 'cluster'} {team.cluster}"
    ):
        raise BadAdviceError("status fails")
    return team.remedy


def _prepare(team: Team, advice: Mapping[str, str]) -> Sequence[str]:
    """Take the manual step, and return the arguments of the command to run, if any."""
    manual_step, (_, *arguments) = advice["manual_step"], shlex.split(advice["command"])
    team.note(f"{advice['reason']} {manual_step}".strip())
    if advice["reason"].startswith("ClaimWaitsForNode"):  # the command shows how to continue from the replica
        team.site.annotate_claim(arguments[-1], GIVE_UP_NODE, team.site.databases()[f"shop/{arguments[-1]}"])
        return ()
    if not manual_step:
        return arguments
    if "delete the claim and its Pods" in manual_step:
        claim = re.search(r"claim \w+/(\S+)", advice["reason"])[1]
        if claim not in team.site.exposed_claims():
            raise LostError(f"claim {claim} is said to be lost, but its files exist")
        team.site.delete_claim(claim)
        return ()
    if "correct the clock" in manual_step:
        team.site.correct_clocks()
    elif "If the disk is lost" in manual_step:
        team.site.mount_disks()
    elif unlock := re.search(r"If it was killed, run `provision (?:federation )?(state unlock [^`]+)`", manual_step):
        return shlex.split(unlock[1])
    elif team.lost.intersection(advice["hosts"]) and not team.remedy and (way := _AFTER_LOSS.search(manual_step)):
        return [_replacing_lost_hosts(team) if word == "FILE" else word for word in shlex.split(way[1])]
    elif ("After a permanent loss" in manual_step or "After a change of address" in manual_step) and team.remedy:
        return team.remedy
    elif accept := re.search(r"`provision (?:federation )?(nodes accept-key [^`]+)`", manual_step):
        return shlex.split(accept[1])
    elif "Check the power" in manual_step and Ability.EXISTING_HOSTS in team.site.abilities:
        team.site.power_on()
    else:
        raise BadAdviceError("the manual step does not match any fault")
    return arguments if "status" not in arguments[:2] else ()


def _replacing_lost_hosts(team: Team) -> str:
    """Return the path of an inventory with a new host for each lost one."""
    inventory = team.inventory()
    inventory["hosts"] = [
        host | (team.site.new_host() if host["name"] in team.lost else {}) for host in inventory["hosts"]
    ]
    return team.inventory_option(inventory).removeprefix("--inventory=")


def undo_if_advised(team: Team) -> None:
    """Run the command that `provision status` names for undoing the operation. It may find that it is too late."""
    for work in team.run(["status", team.cluster]).events[-1].get("unfinished", ())[:1]:
        undo = re.search(r"`provision ([^`]+)` undoes it", work["said"])
        if undo and run_checked(team, shlex.split(undo[1])).exit_code not in (0, *REJECTED):
            raise BadAdviceError("the command that undoes the operation fails")


def _faults(team: Team, status: Mapping[str, Any]) -> list[str]:
    hosts = status["hosts"]
    members = sorted(host["name"] for host in hosts if "etcd" in host["roles"])
    faults = {
        "the cluster is not healthy": not status["healthy"],
        "an operation is unfinished": status["unfinished"],
        "the hosts run different releases": len({host["release"] for host in hosts}) > 1,
        "etcd's members are not the masters": sorted(status["etcd_members"]) != members,
        "etcd's members differ from the hosts": status["member_mismatches"],
    }
    hidden = team.site.hidden_faults([host["name"] for host in hosts]) if status["healthy"] else []
    return [*(fault for fault, applies in faults.items() if applies), *hidden]


def check_nothing_lost(team: Team) -> None:
    """Compare a healthy cluster's Secrets, keys and volumes with those before the step, and expect these from now."""
    keys = _read_keys(team)
    if lost := sorted(name for key, name in team.keys.items() if key not in keys):
        raise LostError(f"the state no longer has a key that was in {', '.join(lost)}")
    try:
        secrets = dict(team.site.read_secrets(team.operator))
    except AssertionError as error:
        raise LostError(f"the Secrets cannot be read: {error}") from error
    expected = team.snapshot.secrets if team.may_lose_writes else team.secrets
    if lost := sorted(name for name, value in expected.items() if secrets.get(name) != value):
        raise LostError(f"the Secrets {', '.join(lost)} are lost")
    team.keys, team.secrets, team.may_lose_writes = keys, secrets, False
    if team.has_data:
        if team.site.exposed_claims():
            team.snapshot = None  # it has the lost claims, and lacks those that have taken their place
        if faults := team.site.data_faults():
            raise LostError("; ".join(faults))
        team.claims = team.site.databases()


def _read_keys(team: Team) -> dict[str, str]:
    pki = team.site.state(team.operator) / "pki"
    keys = {(pki / name).read_bytes().hex(): name for name in _KEY_FILES if (pki / name).exists()}
    for path in sorted(pki.glob("encryption*.yaml")):
        keys |= dict.fromkeys(re.findall(r"secret: ([\w+/=]+)", path.read_text()), path.name)
    return keys
