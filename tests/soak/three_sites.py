"""
Three sites, each with a cluster and a federation host, and an application with data. `home` is behind NAT.

The application is a web server for the files in its claim, which takes far less CPU time than a database.
"""

import concurrent.futures
import contextlib
import dataclasses
import http.client
import json
import os
import pathlib
import shutil
import socket
import ssl
import time
from collections.abc import Callable, Iterator

import yaml

from cluster.clock import utc_now
from cluster.machinery.timestamps import format_time
from inventory.model import CONTAINER_DIR, SHARED_MACHINE_PORTS, PublicPorts
from tests.fakes.notification_receiver import Listener, listening
from tests.machines.conftest import BIN, WEB, Done, Kubectl, Operator, run
from tests.machines.resolving_client import requesting
from tests.machines.wide_area import WITH_NSPAWN, RemoteSite, WideArea, wide_area
from tests.tutorial_services import Services, tutorial_services
from tests.waiting import eventually

ZONE, HOST, IN_NAMESPACE = "fed.example.com", "notes.fed.example.com", "--namespace=notes"
CLUSTER_MACHINE, FEDERATION_MACHINE = 0, -1
"""A site has one machine for both, or one for each."""
FEDERATION_API_PORT, API_NAME = 7443, f"api.{ZONE}"
APPLICATION = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: notes}}
spec:
  serviceName: notes
  selector: {{matchLabels: {{app: notes}}}}
  template:
    metadata: {{labels: {{app: notes}}}}
    spec:
      containers:
      - name: web
        image: "{WEB}"
        readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 2, timeoutSeconds: 20}}
        volumeMounts: [{{name: data, mountPath: /www/data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{storageClassName: local, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: notes}}
spec: {{selector: {{app: notes}}, ports: [{{port: 80}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: notes, annotations: {{hanse.io/certificate-issuer: acme}}}}
spec:
  tls: [{{hosts: [{HOST}], secretName: notes-tls}}]
  rules:
  - host: {HOST}
    http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: notes, port: {{number: 80}}}}}}}}]}}
---
apiVersion: federation.hanse.io/v1beta1
kind: DNSPolicy
metadata: {{name: notes}}
spec: {{healthCheck: {{}}}}
"""


class Reader:
    """Reads the notes with a verified certificate, and remembers the last response of each address."""

    def __init__(self, root: pathlib.Path) -> None:
        self._tls = ssl.create_default_context(cafile=root)
        self.last_address = ""
        self.notes: list[str] = []

    def fetch(self, address: str) -> bool:
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            socket.create_connection((address, 443), 2) as plain,
            contextlib.closing(http.client.HTTPConnection(HOST)) as connection,
        ):
            connection.sock = self._tls.wrap_socket(plain, server_hostname=HOST)
            connection.request("GET", "/data/notes")
            with connection.getresponse() as response:
                if response.status in (200, 404):
                    self.notes = response.read().decode().split() if response.status == 200 else []
                    self.last_address = address
                    return True
        return False


@dataclasses.dataclass
class ThreeSites:
    name: str
    operator: Operator
    area: WideArea
    folder: pathlib.Path
    webhook: Listener
    without_cluster: tuple[str, ...] = ()
    reader: Reader = dataclasses.field(init=False)
    notes: list[str] = dataclasses.field(default_factory=list)
    """What has been written and backed up."""

    @property
    def federation(self) -> Kubectl:
        kubectl = Kubectl(self.operator.home / "federations" / self.name / "kubeconfig")
        kubectl.kubectl_binary = str(self.folder / "kubectl")
        return kubectl

    def resolv_conf(self, own: RemoteSite | None = None) -> str:
        """The zone is not delegated, so its name servers stand in for a resolver."""
        sites = self.area.sites.values()
        servers = ((site.address if site is own else site.public_address)(FEDERATION_MACHINE) for site in sites)
        return "".join([*(f"nameserver {server}\n" for server in servers), "options timeout:1\n"])

    def write_programs(self) -> None:
        """Write a kubectl and a federate that resolve names in the zone."""
        (resolvers := self.folder / "resolv.conf").write_text(self.resolv_conf())
        for program in ("kubectl", "federate"):
            script = f'mount --bind {resolvers} /etc/resolv.conf && exec {BIN / program} "$@"'
            (self.folder / program).write_text(f"#!/bin/sh\nexec unshare --mount sh -c '{script}' sh \"$@\"\n")
            (self.folder / program).chmod(0o755)

    def cluster(self, site: str) -> Kubectl:
        return Kubectl(self.operator.home / "clusters" / f"{self.name}-{site}" / "kubeconfig")

    def try_federate(self, *arguments: str) -> Done:
        return run([str(self.folder / "federate"), *arguments], env=self.operator.env, timeout=900)

    def federate(self, *arguments: str) -> str:
        done = self.try_federate(*arguments)
        assert done.code == 0, done.err + done.out
        return done.out

    def apply(self, *objects: object) -> None:
        self.federation.kubectl("apply", IN_NAMESPACE, "-f", "-", stdin=yaml.safe_dump_all(objects))

    def wait_until(self, condition: Callable[[], object], what: str, pause: float = 1.0) -> float:
        """Return how many seconds it took."""
        started = time.monotonic()
        eventually(lambda: condition() or time.sleep(pause), what, timeout=240)
        print(f"{time.strftime('%X')} after {(seconds := time.monotonic() - started):.0f} s, {what}", flush=True)
        return seconds

    def describe_failure(self, failure: type[BaseException] | None, *_: object) -> None:
        if failure is None:
            return
        status = self.try_federate("status", self.name)
        print(status.out, status.err, f"The machines' logs are in {self.folder}.", flush=True)
        for site in self.area.sites.values():
            for number, host in enumerate(site.spec.hosts):
                root = site.root(number)
                folders = (f"{root}{inside}/var/log/journal" for inside in ("", f"{CONTAINER_DIR}/root"))
                journals = (run(["journalctl", f"--directory={folder}", "-oshort-precise"]).out for folder in folders)
                pods = (log.read_text() for log in root.glob("var/log/pods/federation-system*/*/*.log"))
                (self.folder / f"{host.name}.log").write_text("".join([*journals, *pods]))

    def prefer(self, *sites: str) -> None:
        """Set the order of the standbys. That moves nothing."""
        kinds = {
            "backup.hanse.io/v1alpha1": "BackupSchedule",
            "apps/v1": "StatefulSet",
            "networking.k8s.io/v1": "Ingress",
        }
        spec = {
            "resourceSelectors": [{"apiVersion": version, "kind": kind} for version, kind in kinds.items()],
            "placement": {"clusterAffinities": [{"affinityName": site, "clusterNames": [site]} for site in sites]},
            "failover": {"data": {"backupSchedule": "notes"}},
        }
        head = {"apiVersion": "federation.hanse.io/v1beta1", "kind": "PropagationPolicy"}
        self.apply({**head, "metadata": {"name": "notes"}, "spec": spec})

    def write_note(self, site: str, note: str) -> None:
        """Write to the claim, and wait for a backup."""
        self.cluster(site).kubectl("exec", "notes-0", IN_NAMESPACE, "--", "sh", "-c", f"echo {note} >>/www/data/notes")
        now, query = format_time(utc_now()), ("get", "backupschedule/notes", "-ojsonpath={.status.lastBackup.time}")
        self.wait_until(lambda: self.federation.try_kubectl(*query, IN_NAMESPACE).out > now, "the note is backed up", 2)
        self.notes.append(note)

    def wait_until_served_by(self, site: str) -> float:
        address = self.area.sites[site].public_address(CLUSTER_MACHINE)
        seconds = self.wait_until(lambda: self.reader.last_address == address, f"{site} serves the client", 0.2)
        assert self.reader.notes == self.notes
        return seconds

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            done = self.try_federate("status", self.name, "--json")
            report = json.loads(done.out.splitlines()[-1]) if done.code == 0 else None
            return bool(
                report
                and all(cluster["phase"] == "Ready" for cluster in report["clusters"])
                and not any(host["faults"] for host in report["hosts"])
                and not any(report["placements"][state] for state in ("pending", "conflict", "failed", "deleting"))
                and not report["dns"]["stale"]
            )

        self.wait_until(is_healthy, "everything is healthy", 5)

    def lose_each_site(self, lose: Callable[[RemoteSite], None], restore: Callable[[RemoteSite], None]) -> None:
        """Each site is lost while it has the data, and one of them has the federation's leader."""
        for lost, standby, third in (("east", "home", "west"), ("home", "west", "east"), ("west", "east", "home")):
            self.prefer(lost, standby, third)
            self.write_note(lost, f"written-in-{lost}")
            print(f"{time.strftime('%X')} {lost} is lost; the leader is {self.leader()}", flush=True)
            lose(self.area.sites[lost])
            seconds = self.wait_until_served_by(standby)
            print(f"Time to recovery from the loss of {lost}: {seconds:.0f} s, at a load of {os.getloadavg()[0]:.0f}")
            print(f"{time.strftime('%X')} kubectl reaches {API_NAME}; the leader is {self.leader()}", flush=True)
            self.wait_until_told("firing", "MemberLost", lost)
            restore(self.area.sites[lost])
            self.wait_until_healthy()
            assert self.reader.last_address == self.area.sites[standby].public_address(CLUSTER_MACHINE)
        for site in self.area.sites:
            self.wait_until_told("resolved", "MemberLost", site)
        assert f"//{API_NAME}:" in self.federation.kubeconfig.read_text()
        assert self.webhook.told().count(("firing", "Failover", "notes/notes")) == len(self.area.sites)

    def leader(self) -> str:
        leases = self.federation.get("leases", "--all-namespaces")["items"]
        [lease] = (lease for lease in leases if lease["metadata"]["name"] == "federation-controller-manager")
        return str(lease["spec"]["holderIdentity"])

    def wait_until_told(self, *message: str) -> None:
        self.wait_until(lambda: message in self.webhook.told(), f"the webhook gets {' '.join(message)}")

    def _inventory(self, name: str, hosts: list[dict[str, object]], **settings: object) -> str:
        (path := self.folder / f"{name}.yaml").write_text(yaml.safe_dump({"hosts": hosts, **settings}))
        return f"--inventory={path}"

    def _host(self, site: RemoteSite, number: int) -> dict[str, object]:
        number %= len(site.spec.hosts)
        return {"name": site.spec.hosts[number].name, "address": site.address(number), "ssh": site.ssh_settings(number)}

    def create_cluster(self, site: RemoteSite) -> None:
        for port in (6443, 80, 443) if site.is_behind_nat else ():
            site.forward(port, CLUSTER_MACHINE)
        site.sh(CLUSTER_MACHINE, f"printf '{self.resolv_conf(site)}' > /etc/resolv.conf")
        name = f"{self.name}-{site.name}"
        inventory = self._inventory(name, [self._host(site, CLUSTER_MACHINE)])
        done = self.operator.provision("cluster", name, inventory, "--ingress", "--accept-new-host-keys", "--no-merge")
        assert done.code == 0, done.err + done.out

    def hosts_inventory(self) -> str:
        """Open the ports of the federation's hosts, and return the option that names them."""
        hosts = []
        for site in self.area.sites.values():
            hosts.append(host := self._host(site, FEDERATION_MACHINE))
            host["shares_machine"] = shares_machine = (
                len(site.spec.hosts) == 1 and site.name not in self.without_cluster
            )
            if site.is_behind_nat:
                own = SHARED_MACHINE_PORTS if shares_machine else PublicPorts()
                host |= {"public_address": site.router_address, "public_ports": {"api": FEDERATION_API_PORT}}
                site.forward(FEDERATION_API_PORT, FEDERATION_MACHINE, to=own.api)
                for port in (53, own.etcd_client, own.etcd_peer):
                    site.forward(port, FEDERATION_MACHINE)
        return self._inventory(self.name, hosts, control_plane={"load_balancer": API_NAME})

    def create_federation(self) -> None:
        self.federate("init", self.name, f"--dns-zone={ZONE}", self.hosts_inventory(), "--accept-new-host-keys")

    def join(self, site: RemoteSite) -> None:
        options = (f"--kubeconfig={self.cluster(site.name).kubeconfig}", f"--federation={self.name}")
        self.federate("join", site.name, *options, *(["--pull"] if site.is_behind_nat else []))
        if site.is_behind_nat:
            change = {"spec": {"publicAddresses": [site.router_address]}}
            self.federation.kubectl("patch", "cluster", site.name, "--type=merge", f"--patch={json.dumps(change)}")
            # The router forwards no port for its own network, and this host may be the leader.
            server = f"--server=https://{site.router_address}:{FEDERATION_API_PORT}"
            request = (server, "get", "--raw", f"/apis/federation/v1beta1/clusters/{site.name}/proxy/version")
            self.wait_until(lambda: not self.federation.try_kubectl(*request).code, "its own site has a tunnel", 3)

    def deploy(self, services: Services) -> None:
        kubectl = self.federation.kubectl
        kubectl("apply", "-f", str(self.folder / "issuer.yaml"))
        secret = ("secret", "generic", "hanse-notifications", f"--from-literal=webhook={self.webhook.url}/hook")
        kubectl("create", *secret, "--namespace=federation-system")
        kubectl("create", "namespace", "notes")
        kubectl(
            "create", "secret", "generic", "repository", IN_NAMESPACE, f"--from-env-file={self.folder}/repository.env"
        )
        kubectl("wait", "clusters", "--all", "--for=condition=Ready", "--timeout=110s")
        self.prefer(*self.area.sites)
        spec = {"schedule": "@every 20s", "repository": {"url": services.repository, "secretName": "repository"}}
        head = {"apiVersion": "backup.hanse.io/v1alpha1", "kind": "BackupSchedule"}
        self.apply({**head, "metadata": {"name": "notes"}, "spec": spec}, *yaml.safe_load_all(APPLICATION))


@contextlib.contextmanager
def empty_sites(operator: Operator, name: str, folder: pathlib.Path, machines: int) -> Iterator[ThreeSites]:
    """Yield the sites with nothing installed. Each has 1 or 2 `machines`."""

    def forget() -> None:
        """The machines are deleted, so only the operator's state remains."""
        for path in (f"federations/{name}", f"federation-hosts/{name}", f"clusters/{name}-*"):
            for state in operator.home.glob(path):
                if not state.name.endswith("-site"):
                    shutil.rmtree(state)

    forget()
    with contextlib.ExitStack() as stack:
        stack.callback(forget)
        sizes = dict.fromkeys(("east", "west", "home"), machines)
        area = stack.enter_context(
            wide_area(operator, name, behind_nat=["home"], with_release=True, image=WITH_NSPAWN, **sizes)
        )
        webhook = stack.enter_context(listening(area.outside))
        bed = ThreeSites(name, operator, area, folder, webhook)
        bed.write_programs()
        stack.push(bed.describe_failure)
        yield bed


@contextlib.contextmanager
def three_sites(operator: Operator, name: str, folder: pathlib.Path, machines: int) -> Iterator[ThreeSites]:
    """The application runs in east, and a client reads it five times a second."""
    with empty_sites(operator, name, folder, machines) as bed, contextlib.ExitStack() as stack:
        area, sites = bed.area, list(bed.area.sites.values())
        name_servers = [(site.public_address(FEDERATION_MACHINE), 53) for site in sites]
        services = stack.enter_context(tutorial_services(folder, f"{name_servers[0][0]}:53", area.outside))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for created in [pool.submit(bed.create_federation), *(pool.submit(bed.create_cluster, s) for s in sites)]:
                created.result()
        print(f"{time.strftime('%X')} the clusters and the federation exist", flush=True)
        print(bed.federation.kubectl("config", "view", "-ojsonpath={.clusters[0].cluster.server}"), flush=True)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(bed.join, sites))
        bed.deploy(services)
        bed.reader = Reader(services.authority.root)
        bed.wait_until(lambda: bed.reader.fetch(sites[0].address(CLUSTER_MACHINE)), "east serves HTTPS")
        stack.enter_context(requesting(folder, name_servers, HOST, bed.reader.fetch))
        yield bed
