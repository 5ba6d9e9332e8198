"""
Find the iptables and nftables chains that drop every new connection between Pods. Pure.

Each chain on the forward hook can drop a packet that Hanse's own table accepts. A chain is reported only if that is
certain: a condition that is not understood may match. The traffic test at the end of creation finds the other cases.
"""

import collections
import fnmatch
import ipaddress
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from inventory.model import Network

_ACCEPTING = ("accept", "queue", "nfqueue", "vmap", "xt")
"""Verdicts that accept, or whose result is unknown."""
_DROPPING = ("drop", "reject")
_FOREIGN_INTERFACES = ("docker*", "br-*", "virbr*", "lxcbr*", "lxdbr*", "incusbr*", "podman*", "tailscale*", "lo")
"""The interfaces of other software, which never carry traffic between Pods."""
_IPTABLES_CONDITIONS = {
    "-i": "interface", "-o": "interface", "-s": "address", "-d": "address", "--ctstate": "state", "--state": "state",
}  # fmt: skip
_NFT_CONDITIONS = {
    **dict.fromkeys(("iif", "oif", "iifname", "oifname"), "interface"),
    **dict.fromkeys(("saddr", "daddr"), "address"),
    "state": "state",
}
_COMMENT = re.compile(r' -m comment --comment ("(\\.|[^"\\])*"|\S+)')


class Rule(NamedTuple):
    conditions: Sequence[tuple[str, Sequence[str]]]
    """The kind of each condition, which is empty if it is not understood, and the values that match."""
    verdict: str
    target: str = ""
    """The chain of `jump` and `goto`."""


class Blocker(NamedTuple):
    chain: str
    commands: Sequence[str]
    """The commands that let the Pod network's packets pass."""


def iptables_blockers(saved: Mapping[str, str], pods: Network) -> Iterator[Blocker]:
    """`saved` maps a program, such as ip6tables-legacy, to the output of its `-save` command."""
    for program, text in saved.items():
        table = text.partition("*filter\n")[2].partition("\nCOMMIT")[0]
        policies = dict(re.findall(r"^:(\S+) (\S+)", table, re.MULTILINE))
        if program.startswith("ip6") != (pods.version == 6) or "FORWARD" not in policies:
            continue
        chains: dict[str, list[Rule]] = {name: [] for name in policies}
        for name, rule in re.findall(r"^-A (\S+)(.*)", table, re.MULTILINE):
            chains[name].append(_iptables_rule(rule, chains))
        if _drops(chains, "FORWARD", policies["FORWARD"].lower(), pods):
            commands = [f"{program} -I FORWARD {side} {pods} -j ACCEPT" for side in ("-s", "-d")]
            yield Blocker(f"the FORWARD chain of {program}", commands)


def nftables_blockers(tables: Sequence[Sequence[Mapping[str, Any]]], pods: Network) -> Iterator[Blocker]:
    """Each table is the list of objects that `nft --json list table` prints."""
    family = "ip" if pods.version == 4 else "ip6"
    for objects in tables:
        chains = collections.defaultdict(list)
        for rule in (entry["rule"] for entry in objects if "rule" in entry):
            chains[rule["chain"]].append(_nftables_rule(rule["expr"]))
        for chain in (entry["chain"] for entry in objects if "chain" in entry):
            applies = chain.get("hook") == "forward" and chain["family"] in ("inet", family)
            if applies and _drops(chains, chain["name"], chain["policy"], pods):
                name = shlex.join([chain["family"], chain["table"], chain["name"]])
                commands = [f"nft insert rule {name} {family} {side} {pods} accept" for side in ("saddr", "daddr")]
                yield Blocker(f"the nftables chain {name}", commands)


def _iptables_rule(text: str, chains: Mapping[str, object]) -> Rule:
    matches, *action = re.split(r" -([jg]) (\S+)", _COMMENT.sub("", text), maxsplit=1)
    conditions = [
        ("" if negation else _IPTABLES_CONDITIONS.get(option, ""), value.split(","))
        for negation, option, value in re.findall(r" (! )?(-\S+)(?: ([^-!\s]\S*))?", matches)
    ]
    how, target, _ = action or ("", "", "")
    if target in chains:
        return Rule(conditions, "jump" if how == "j" else "goto", target)
    return Rule(conditions, target.lower())


def _nftables_rule(statements: Sequence[Mapping[str, Any]]) -> Rule:
    conditions: list[tuple[str, Sequence[str]]] = []
    for kind, body in (item for statement in statements for item in statement.items()):
        if kind in ("jump", "goto"):
            return Rule(conditions, kind, body["target"])
        if kind in (*_ACCEPTING, *_DROPPING, "return"):
            return Rule(conditions, kind)
        if kind not in ("counter", "log"):
            conditions.append(_nftables_condition(body) if kind == "match" else ("", []))
    return Rule(conditions, "")


def _nftables_condition(match: Mapping[str, Any]) -> tuple[str, Sequence[str]]:
    left, right = match["left"], match["right"]
    subject = left.get("meta") or left.get("ct") or left.get("payload") or {}
    right = right.get("set", right) if isinstance(right, dict) else right
    values = [
        "{addr}/{len}".format(**value["prefix"]) if isinstance(value, dict) and "prefix" in value else value
        for value in (right if isinstance(right, list) else [right])
    ]
    if match["op"] not in ("==", "in") or not all(isinstance(value, str) and value[:1] != "@" for value in values):
        return "", []
    return _NFT_CONDITIONS.get(subject.get("key") or subject.get("field", ""), ""), values


def _drops(chains: Mapping[str, Sequence[Rule]], name: str, policy: str, pods: Network) -> bool:
    return {policy if outcome == "return" else outcome for outcome in _outcomes(chains, name, pods)} == {"drop"}


def _outcomes(chains: Mapping[str, Sequence[Rule]], name: str, pods: Network) -> set[str]:
    """Return which of accept, drop and return can end the chain. The kernel allows no loops."""
    possible: set[str] = set()
    for rule in chains.get(name, ()):
        if not all(_may_match(kind, values, pods) for kind, values in rule.conditions):
            continue
        if rule.target:
            results = _outcomes(chains, rule.target, pods)
        elif rule.verdict in (*_ACCEPTING, *_DROPPING):
            results = {"accept" if rule.verdict in _ACCEPTING else "drop"}
        elif rule.verdict == "return":
            results = {"return"}
        else:
            continue
        may_continue = rule.verdict == "jump" and "return" in results
        possible |= results - {"return"} if may_continue else results
        if not rule.conditions and not may_continue:
            return possible
    return possible | {"return"}


def _may_match(kind: str, values: Sequence[str], pods: Network) -> bool:
    if kind == "interface":
        return not all(any(fnmatch.fnmatch(name, pattern) for pattern in _FOREIGN_INTERFACES) for name in values)
    if kind == "state":
        return "new" in map(str.lower, values)
    if kind == "address":
        try:
            return any(pods.overlaps(ipaddress.ip_network(value, strict=False)) for value in values)
        except ValueError:  # a MAC address, or a mask with gaps
            return True
    return True
