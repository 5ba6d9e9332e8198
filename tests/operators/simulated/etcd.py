"""etcdctl and etcdutl on a simulated host."""

import json
from collections.abc import Sequence

from provisioner.transports.base import CommandResult
from tests.operators.simulated.world import MEMBER_FILE, Etcd, Host, World, addresses_in, peers_in

SCRATCH_UNIT = "hanse-etcd-scratch"
"""The unit file of its process holds the data directory."""
_NO_RESPONSE = CommandResult(1, "", "Error: context deadline exceeded")


def _printed(value: object = "") -> CommandResult:
    return CommandResult(0, value if isinstance(value, str) else json.dumps(value), "")


def _refused(message: str) -> CommandResult:
    return CommandResult(1, "", f"Error: etcdserver: {message}")


def _parsed(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    options = dict(word[2:].partition("=")[::2] for word in arguments if word.startswith("--"))
    return [word for word in arguments if not word.startswith("--")], options


def etcdctl(world: World, host: Host, arguments: Sequence[str]) -> CommandResult:
    words, options = _parsed(arguments)
    if options["endpoints"].endswith(":12379"):
        scratch = host.processes.get(SCRATCH_UNIT)
        member = scratch and world.member_on(host, scratch.unit_file.decode())
        return _read(world, host, member.etcd, words) if member else _NO_RESPONSE
    servers = {
        url: server
        for url in options["endpoints"].split(",")
        for server in [host if "127.0.0.1:" in url else world.hosts.get(addresses_in(url)[0])]
        if world.reaches_etcd(host, "etcd/healthcheck-client", server) and server.is_active("etcd")
    }
    if not servers:
        return _NO_RESPONSE
    server = next(iter(servers.values()))
    member = world.member_on(server)
    etcd, has_quorum = member.etcd, world.has_quorum(server)
    if has_quorum and not (etcd.leader in etcd.members and world.host_of(etcd.leader)):
        etcd.leader = next(other for other in etcd.members if not other.is_learner and world.host_of(other))
    match words:
        case ["endpoint", "status", *_]:
            status = {"version": "3.5.16", "dbSize": 1 << 20, "dbSizeInUse": 1 << 20, "isLearner": member.is_learner}
            header = {"member_id": member.id, "cluster_id": etcd.id, "revision": etcd.revision}
            return _printed([{"Status": {**status, "header": header, "leader": etcd.leader.id if has_quorum else 0}}])
        case _ if member.is_learner:
            return _refused("rpc not supported for learner")
        case ["get", prefix] if options.get("consistency") == "s":
            return _printed("\n".join(key for key in etcd.guard_keys if key.startswith(prefix)))
        case ["endpoint", "health", "-w", "json"]:
            return _printed([{"endpoint": url, "health": world.has_quorum(other)} for url, other in servers.items()])
        case _ if not has_quorum:
            return _NO_RESPONSE
        case ["put", key, value]:
            etcd.guard_keys[key] = value
            return _printed()
        case ["del", wanted]:
            for key in [
                key for key in etcd.guard_keys if key == wanted or ("prefix" in options and key.startswith(wanted))
            ]:
                del etcd.guard_keys[key]
            return _printed()
        case ["member", *_] | ["move-leader", _]:
            return _membership(world, etcd, words, options)
    return _read(world, host, etcd, words)


def _read(world: World, host: Host, etcd: Etcd, words: Sequence[str]) -> CommandResult:
    match words:
        case ["get", "", *_]:
            return _printed(f'"Count" : {len(etcd.objects)}\n')
        case ["endpoint", "health"] | ["get", _] | ["alarm", "list"] | ["defrag"]:
            return _printed()
        case ["snapshot", "save", path]:
            host.files[path] = json.dumps({"revision": etcd.revision, "objects": etcd.objects}).encode()
            return _printed()
    raise world.unknown(f"etcdctl {words}")


def _membership(world: World, etcd: Etcd, words: Sequence[str], options: dict[str, str]) -> CommandResult:
    if words[1] == "list":
        listed = [
            {"ID": m.id, "name": m.name, "peerURLs": [m.peer_url], "isLearner": m.is_learner} for m in etcd.members
        ]
        return _printed({"members": listed})
    world.changed()
    voters = [member for member in etcd.members if not member.is_learner]
    if words[1] == "add":
        [address] = addresses_in(options["peer-urls"])
        if not all(map(world.host_of, voters)):
            return _refused("unhealthy cluster")
        if any(member.address == address for member in etcd.members):
            return _refused("Peer URLs already exists")
        if len(voters) < len(etcd.members):
            return _refused("too many learner members in cluster")
        world.add_member(etcd, address, is_learner="learner" in options)
        return _printed()
    member = world.members.get(int(words[-1], 16))
    if member not in etcd.members:
        return _refused("member not found")
    match words[:-1]:
        case ["move-leader"]:
            etcd.leader = member
        case ["member", "update"]:
            if any(other.peer_url == options["peer-urls"] for other in etcd.members):
                return _refused("Peer URLs already exists")
            member.address, member.port = options["peer-urls"].removeprefix("https://").split(":")
        case ["member", "remove"]:
            others = [other for other in voters if other is not member]
            if 2 * sum(bool(world.host_of(other)) for other in others) <= len(others):
                return _refused("unhealthy cluster")
            etcd.members.remove(member)
        case ["member", "promote"] if not member.is_learner:
            return _refused("can only promote a learner member")
        case ["member", "promote"]:
            if not ((host := world.host_of(member)) and world.has_quorum(host)):
                return _refused("can only promote a learner member which is in sync with leader")
            member.is_learner = False
        case _:
            raise world.unknown(f"etcdctl {words}")
    return _printed()


def etcdutl(world: World, host: Host, arguments: Sequence[str]) -> CommandResult:
    words, options = _parsed(arguments)
    if words[:2] not in (["snapshot", "status"], ["snapshot", "restore"]):
        raise world.unknown(f"etcdutl {words}")
    if words[2] not in host.files:
        return CommandResult(1, "", f"Error: stat {words[2]}: no such file or directory")
    snapshot = json.loads(host.files[words[2]])
    if words[1] == "status":
        return _printed({"hash": 1, "revision": snapshot["revision"], "totalKey": len(snapshot["objects"])})
    etcd = world.bootstrap(options["initial-cluster-token"], peers_in(options["initial-cluster"]))
    if not any(member.name for member in etcd.members):
        etcd.objects, etcd.revision = snapshot["objects"], snapshot["revision"] + int(options["bump-revision"])
    [member] = [member for member in etcd.members if member.address == host.address]
    member.name = options["name"]
    host.files[f"{options['data-dir']}/{MEMBER_FILE}"] = str(member.id).encode()
    return _printed()
