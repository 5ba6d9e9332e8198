"""The operators of one cluster: what they run, and what they are entitled to expect."""

import itertools
import json
import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.operators.site import Failpoint, Result, Site


@dataclass(frozen=True)
class Snapshot:
    path: str
    operator: int
    secrets: Mapping[str, str]


@dataclass
class Team:
    site: Site
    chance: random.Random
    operator: int = 0
    """The one who runs the next command."""
    colleague: int | None = None
    """The other one, if the state is shared."""
    status: Mapping[str, Any] = field(default_factory=dict)
    """The output of `provision status` when the cluster was last healthy."""
    secrets: dict[str, str] = field(default_factory=dict)
    has_data: bool = False
    claims: Mapping[str, str] = field(default_factory=dict)
    """The node of each claim when the cluster was last healthy."""
    keys: dict[str, str] = field(default_factory=dict)
    """The keys that the state must keep, each with a description."""
    snapshot: Snapshot | None = None
    """The last one that an operator asked for."""
    may_lose_writes: bool = False
    """Whether the current step is entitled to go back to `snapshot`, or to a later one."""
    knows_first_release: bool = True
    """Whether the state has the release to go back to. An adoption cannot recover it."""
    remedy: Sequence[str] = ()
    """The command that only a person can know to be right: for a lost state, or a host that is lost for good."""
    lost: set[str] = field(default_factory=set)
    """The hosts that the operators know to be lost for good since the cluster was last healthy."""
    log: list[str] = field(default_factory=list)
    known_hosts: dict[str, Any] = field(default_factory=dict)
    """Each host as an inventory has last listed it."""
    numbers: "itertools.count[int]" = field(default_factory=lambda: itertools.count(1))

    @property
    def cluster(self) -> str:
        return self.site.cluster

    def hosts(self, role: str = "") -> list[str]:
        return [host["name"] for host in self.status["hosts"] if role in ("", *host["roles"])]

    def workers(self) -> list[str]:
        return [host for host in self.hosts() if host not in self.hosts("etcd")]

    def run(self, arguments: Sequence[str], kill_at: Failpoint = 0) -> Result:
        """The arguments are those for a cluster, or those that were advised."""
        arguments = arguments[1:] if arguments[0] == "federation" else arguments
        options = [] if arguments[0] in ("machines", "start") else ["--json"]
        if self.site.is_federation and "--federation" not in arguments:
            arguments = ["federation", "init" if arguments[0] == "cluster" else arguments[0], *arguments[1:]]
        result = self.site.provision(self.operator, [*arguments, *options], kill_at)
        command = " ".join(arguments).replace(f"{self.site.folder}/", "")
        self.log.append(f"operator {self.operator}$ provision {command}: {result}")
        return result

    def succeed(self, *arguments: str) -> Result:
        result = self.run(arguments)
        assert result.exit_code == 0, "a valid command fails on a healthy cluster"
        return result

    def note(self, event: str) -> None:
        self.log.append(f"-- {event}")

    def lose(self, host: str) -> None:
        self.note(f"{host} is lost")
        self.lost.add(host)
        self.site.destroy_host(host)

    def inventory(self) -> dict[str, Any]:
        inventory = self.succeed("inventory", self.cluster, "--show-secrets").events[-1]
        self.known_hosts = self.known_hosts | {host["name"]: host for host in inventory.get("hosts", ())}
        return inventory

    def inventory_option(self, inventory: Mapping[str, Any]) -> str:
        """Write a new file each time, because an advised command may refer to an earlier one."""
        path = self.site.folder / f"inventory-{next(self.numbers)}.yaml"
        path.write_text(json.dumps(inventory))
        return f"--inventory={path}"

    def hand_over(self) -> None:
        """The colleague has no inventory file, except the one for `remedy`."""
        assert self.colleague is not None
        for path in self.site.folder.glob("inventory-*.yaml"):
            if f"--inventory={path}" not in self.remedy:
                path.unlink()
        self.operator, self.colleague = self.colleague, self.operator
