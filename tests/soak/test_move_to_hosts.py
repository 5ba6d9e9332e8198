"""
A federation moves from this machine to three hosts while a fenced application runs, and the command is killed once.

`home` has the application, and is in pull mode behind NAT. `east` is its standby, in push mode. Their machines become
hosts too, and `west` has a separate one.
"""

import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import subprocess
from collections.abc import Iterator

import dns.exception
import dns.resolver
import pytest
import yaml

from federation.host.processes import Processes
from federation.host.services import DNS_SERVICE, SERVICES
from federation.host.supervisor import SUPERVISOR
from tests.machines.conftest import Operator, operator as operator, run
from tests.machines.resolving_client import requesting
from tests.ports import free_ports
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.soak.three_sites import API_NAME, APPLICATION, HOST, IN_NAMESPACE, ZONE, ThreeSites, empty_sites
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1800)
NAME = "moving"
MEMBERS = ("home", "east")


def ingress(name: str) -> dict[str, object]:
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "notes", "port": {"number": 80}}}}
    spec = {"rules": [{"host": f"{name}.{ZONE}", "http": {"paths": [path]}}]}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name}, "spec": spec}


def fetch(address: str) -> bool:
    connection = http.client.HTTPConnection(address, timeout=10)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        connection.request("GET", "/data/notes", headers={"Host": HOST})
        return connection.getresponse().read() == b"written\n"
    return False


def addresses(server: tuple[str, int], name: str) -> set[str]:
    resolver = dns.resolver.Resolver(configure=False)
    resolver.port, resolver.nameservers = server[1], [server[0]]
    with contextlib.suppress(dns.exception.DNSException):
        return set(map(str, resolver.resolve(name, "A")))
    return set()


def containers(sites: ThreeSites, member: str) -> dict[str, tuple[str, int]]:
    """Return the ID and the restarts of each container of the application and of the agent."""
    pods = sites.cluster(member).get("pods", "--all-namespaces")["items"]
    return {
        pod["metadata"]["uid"]: (container["containerID"], container["restartCount"])
        for pod in pods
        if pod["metadata"]["name"].startswith(("notes-0", "federation-agent-"))
        for container in pod["status"]["containerStatuses"]
    }


def is_protected(sites: ThreeSites) -> bool:
    done = sites.try_federate("status", NAME, "--json")
    return not done.code and [data["state"] for data in json.loads(done.out.splitlines()[-1])["data"]] == ["Protected"]


def terms(sites: ThreeSites) -> list[str]:
    return [grant["term"] for grant in sites.federation.get("cluster/home")["status"]["applications"]]


@contextlib.contextmanager
def local_federation(sites: ThreeSites, dns_port: int) -> Iterator[Processes]:
    local = Processes(sites.federation.kubeconfig.with_name("run"))
    addressed = (f"--bind-address={sites.area.outside}", f"--secure-port={free_ports(1)[0]}", f"--dns-port={dns_port}")
    try:
        sites.federate("init", NAME, f"--dns-zone={ZONE}", *addressed, "--no-start-at-boot")
        yield local
    except BaseException:
        print(sites.try_federate("status", NAME, "--details").out, flush=True)
        raise
    finally:
        for name in (SUPERVISOR, *SERVICES):
            local.stop(name)
            if local.log(name).exists():
                (sites.folder / f"local-{name}.log").write_bytes(local.log(name).read_bytes())


def protect_notes(sites: ThreeSites, bucket: str) -> None:
    home, option = sites.cluster("home"), f"--federation={NAME}"
    home.kubectl("create", "namespace", "notes")
    objects = [*list(yaml.safe_load_all(APPLICATION))[:2], ingress("notes")]
    home.kubectl("apply", IN_NAMESPACE, "-f", "-", stdin=yaml.safe_dump_all(objects))
    sites.federate("join", "home", f"--kubeconfig={home.kubeconfig}", option, "--pull")
    sites.federate("join", "east", f"--kubeconfig={sites.cluster('east').kubeconfig}", option, "--configure-dns")
    change = {"spec": {"publicAddresses": [sites.area.sites["home"].router_address]}}
    sites.federation.kubectl("patch", "cluster/home", "--type=merge", f"--patch={json.dumps(change)}")
    sites.federation.kubectl("wait", "clusters", "--all", "--for=condition=Ready", "--timeout=110s")
    home.kubectl("rollout", "status", "statefulset/notes", IN_NAMESPACE, "--timeout=110s")
    home.kubectl("exec", "notes-0", IN_NAMESPACE, "--", "sh", "-c", "echo written >/www/data/notes")
    protect = ("protect", "notes", f"--bucket={bucket}", option, "--no-drill", "--yes", "--timeout=240")
    done = run([str(sites.folder / "federate"), *protect], env={**sites.operator.env, **ENVIRONMENT})
    print(done.out, flush=True)
    assert done.code == 0, done.err
    sites.wait_until(lambda: is_protected(sites), "the application is protected", 3)


def move_until_killed(sites: ThreeSites) -> None:
    """Kill the command while the hosts restore the store."""
    operations = sites.operator.home / "federation-hosts" / NAME / "changing.json"
    argv = [sites.folder / "federate", "init", NAME, "--move", sites.hosts_inventory(), "--accept-new-host-keys"]

    def is_restoring() -> bool:
        with contextlib.suppress(FileNotFoundError):
            return '"restore"' in operations.read_text()
        return False

    with subprocess.Popen(argv, env={**os.environ, **sites.operator.env}) as command:
        try:
            eventually(lambda: command.poll() is not None or is_restoring(), "the restore begins", timeout=900)
            assert command.poll() is None
        finally:
            command.kill()


def test_nothing_stops_and_the_members_and_names_follow(operator: Operator, tmp_path: pathlib.Path) -> None:
    (tmp_path / "bucket").mkdir()
    with empty_sites(operator, NAME, tmp_path, machines=1) as sites, contextlib.ExitStack() as stack:
        sites.without_cluster, home = ("west",), sites.area.sites["home"]
        old_server = (sites.area.outside, free_ports(1)[0])
        with concurrent.futures.ThreadPoolExecutor() as pool:
            created = pool.map(sites.create_cluster, (sites.area.sites[name] for name in MEMBERS))
            endpoint = stack.enter_context(seaweedfs(tmp_path / "bucket", sites.area.outside))
            local = stack.enter_context(local_federation(sites, old_server[1]))
            list(created)
        protect_notes(sites, f"s3:{endpoint}/{BUCKET}")
        running, [term] = containers(sites, "home"), terms(sites)
        assert (len(running), bool(term)) == (2, True)
        sites.wait_until(lambda: addresses(old_server, HOST), "the name is published")
        requests = stack.enter_context(requesting(tmp_path, [old_server], HOST, fetch))

        move_until_killed(sites)
        assert [name for name in SERVICES if local.running(name)] == [DNS_SERVICE]
        lost_before_restart = requests.lost  # the old name server restarts once, to follow the hosts
        done = sites.try_federate("init", NAME)
        print(done.out, done.err, flush=True)
        assert done.code == 0

        assert sites.federation.get("clusterremedies")["items"] == []
        sites.apply(ingress("later"))
        sites.federation.kubectl("create", "configmap", "later")
        for member in map(sites.cluster, MEMBERS):
            sites.wait_until(lambda it=member: not it.try_kubectl("get", "configmap/later").code, "a member follows")
        hosts = {site.public_address() for site in sites.area.sites.values()}
        for server in (old_server, *((host, 53) for host in hosts)):
            sites.wait_until(lambda at=server: addresses(at, f"later.{ZONE}") == {home.router_address}, f"{server}")
            assert addresses(server, API_NAME) == addresses((min(hosts), 53), API_NAME) != set()
            assert set().union(*(addresses(server, f"ns{number}.{ZONE}") for number in (1, 2, 3))) == hosts
        stubs = sites.cluster("east").get("configmap/kube-dns", "--namespace=kube-system")["data"]["stubDomains"]
        assert set(json.loads(stubs)[ZONE]) == hosts
        sites.wait_until(lambda: is_protected(sites), "the application is still protected", 3)
        print(sites.federate("status", NAME), requests, flush=True)
        assert "has lapsed" not in home.sh(0, "journalctl -u kubelet -u lease-guard")
        assert (containers(sites, "home"), containers(sites, "east"), terms(sites)) == (running, {}, [term])
        assert sites.federation.get("dataoperations", "--all-namespaces")["items"] == []
        assert (requests.answers, lost_before_restart) == ([{home.router_address}], 0)
        assert [name for name in SERVICES if local.running(name)] == [DNS_SERVICE]
