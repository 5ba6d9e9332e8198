"""What `hardening: cis` does on the master: confinement, the CIS report, and a hostile tenant."""

import concurrent.futures
import contextlib
import dataclasses
import http.client
import json
import re
import resource
import socket
import threading
from collections.abc import Iterator

import pytest

from provisioner.state import ClusterHome
from tests.bench.limit_cases import TENANT_CASES, Client
from tests.long_runs import long_run
from tests.machines import hostile_tenant as hostile
from tests.machines.conftest import ROOT, Done, Operator, run
from tests.machines.existing_hosts import OTHER
from tests.machines.hostile_tenant import VICTIM_HOST, Object
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(900)

USERS = {
    "etcd": "hanse-etcd",
    "kube-apiserver": "hanse-control",
    "kube-controller-manager": "hanse-controller-manager",
    "kube-scheduler": "hanse-scheduler",
    "cluster-dns": "hanse-dns",
    "cluster-ingress": "hanse-ingress",
    "ingress-haproxy": "hanse-ingress",
    "kube-proxy": "root",
    "kubelet": "root",
    "log-shipper": "root",
    "hanse-bird": "root",
}
NET_BIND_SERVICE, NET_ADMIN, NET_RAW = 1 << 10, 1 << 12, 1 << 13
DAC_OVERRIDE, DAC_READ_SEARCH, FOWNER = 1 << 1, 1 << 2, 1 << 3
CAPABILITIES = {
    "log-shipper": DAC_OVERRIDE | DAC_READ_SEARCH | FOWNER,
    "hanse-bird": NET_BIND_SERVICE | NET_ADMIN | NET_RAW,
    "cluster-dns": NET_BIND_SERVICE | NET_ADMIN,
    "ingress-haproxy": NET_BIND_SERVICE,
    "kube-proxy": NET_BIND_SERVICE | NET_ADMIN | NET_RAW,
}


@dataclasses.dataclass
class Site:
    operator: Operator
    hosts: Hosts

    @property
    def address(self) -> str:
        return self.hosts.spec.hosts[0].address

    def sh(self, script: str) -> str:
        return self.hosts.sh(0, script).strip()

    def unit(self, name: str, setting: str) -> str:
        return self.sh(f"systemctl show --value --property={setting} {name}")

    def try_kubectl(self, *args: str, stdin: str = "") -> Done:
        kubeconfig = self.operator.home / "clusters" / OTHER / "kubeconfig"
        return run([self.operator.kubectl_binary, f"--kubeconfig={kubeconfig}", *args], stdin=stdin)

    def kubectl(self, *args: str, stdin: str = "") -> str:
        done = self.try_kubectl(*args, stdin=stdin)
        assert done.code == 0, done.err
        return done.out

    def create(self, team: str, *objects: Object) -> Done:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        return self.try_kubectl(f"--as={team}", "-n", team, "create", "--validate=false", "-f", "-", stdin=listed)

    def fetch(self, host: str, path: str, **headers: str) -> tuple[int, str]:
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=60)) as connection:
            connection.request("GET", path, headers={"Host": host, **headers})
            response = connection.getresponse()
            return response.status, response.read().decode().strip()


@pytest.fixture(scope="module")
def site(person: Operator, hosts: Hosts) -> Site:
    return Site(person, hosts)


@pytest.mark.parametrize("unit", USERS)
def test_service_runs_with_its_user_capabilities_and_limits(site: Site, unit: str) -> None:
    process = f"/proc/{site.unit(unit, 'MainPID')}"
    user, text = site.sh(f"stat -c %U {process}/task; cat {process}/status {process}/limits").split("\n", 1)
    status = dict(re.findall(r"^(\w+):\s+(\S+)", text, re.MULTILINE))

    assert user == USERS[unit]
    assert site.unit(unit, "NRestarts") == "0" or unit == "ingress-haproxy"  # it waits for its first configuration
    # A host that is a container cannot exceed the hard limit that it was started with.
    assert int(re.findall(r"Max open files +(\d+)", text)[0]) >= min(
        65536, resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    )
    if unit != "kubelet":
        assert int(status["CapBnd"], 16) == CAPABILITIES.get(unit, 0)
        assert (status["NoNewPrivs"], status["Seccomp"]) == ("1", "2")
        assert "Read-only file system" in site.sh(f"touch {process}/root/etc/written 2>&1 || true")
    if unit not in ("etcd", "ingress-haproxy", "hanse-bird"):
        assert site.unit(unit, "WatchdogUSec") == "5min"
    if unit not in ("etcd", "kubelet"):
        assert site.unit(unit, "MemoryMax").isdecimal()


def test_only_the_controller_manager_can_read_the_ca_key(site: Site) -> None:
    test = "setpriv --reuid=$user --regid=$user --clear-groups test -r /etc/kubernetes/pki/ca.key"
    users = " ".join(sorted(set(USERS.values()) - {"root"}))

    assert site.sh(f"for user in {users}; do if {test}; then echo $user; fi; done") == "hanse-controller-manager"


def test_haproxy_cannot_read_the_ingress_controllers_key(site: Site) -> None:
    haproxy, controller = (site.unit(unit, "MainPID") for unit in ("ingress-haproxy", "cluster-ingress"))
    as_haproxy = f"nsenter -m -t {haproxy} setpriv --reuid=hanse-ingress --regid=hanse-ingress --clear-groups"
    key = "/etc/kubernetes/pki/cluster-ingress.key"

    for path in (key, f"/proc/{controller}/root{key}"):
        assert site.sh(f"{as_haproxy} test -r {path}; echo $?") == "1"


def test_cis_report_fails_only_for_documented_exceptions_and_notices_a_change(site: Site) -> None:
    def failures() -> set[str]:
        done = site.operator.provision("verify", OTHER, "--cis", "--json")
        assert done.code == 1, done.err + done.out
        items = json.loads(done.out.splitlines()[-1])["items"]
        assert len(items) == 97
        return {item["id"] for item in items if item["status"] == "fail"}

    exceptions = {"1.1.19", "1.2.11", "4.2.7"}
    with_monitoring = {"1.3.7", "1.4.2"}
    assert failures() == exceptions | with_monitoring
    page = (ROOT / "docs/configure/hardening.md").read_text()
    assert all(f"| {number} |" in page for number in exceptions)

    site.sh("chmod 644 /etc/kubernetes/kubelet.conf")
    assert failures() == {*exceptions, *with_monitoring, "4.1.5"}
    site.sh("chmod 600 /etc/kubernetes/kubelet.conf")


def add_team(site: Site, team: str) -> None:
    site.kubectl("create", "namespace", team)
    site.kubectl("label", "namespace", team, "pod-security.kubernetes.io/enforce=restricted")
    site.kubectl("-n", team, "create", "rolebinding", "edit", "--clusterrole=edit", f"--user={team}")
    site.kubectl("-n", team, "create", "quota", "pods", "--hard=pods=20")
    server = hostile.web_server(team) | {
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 2, "timeoutSeconds": 30},
        # Keep serving until the proxies have removed the endpoint.
        "lifecycle": {"preStop": {"sleep": {"seconds": 30}}},
    }
    spec = hostile.pod_spec(server, restartPolicy="Always", terminationGracePeriodSeconds=31)
    template = {"metadata": {"labels": {"app": "web"}}, "spec": spec}
    deployment = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    done = site.create(
        team,
        hostile.named("apps/v1", "Deployment", "web", deployment),
        hostile.service("web"),
        hostile.ingress("web", f"{team}.test"),
    )
    assert done.code == 0, done.err


@contextlib.contextmanager
def ingress_traffic(site: Site) -> Iterator[list[tuple[int, str]]]:
    """Request the victim's page during the block, and yield the responses. A connection error is raised afterwards."""
    responses, stop = [], threading.Event()

    def request() -> None:
        while not stop.wait(0.2):
            responses.append(site.fetch(VICTIM_HOST, "/login/"))

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        requests = pool.submit(request)
        try:
            yield responses
        finally:
            stop.set()
        requests.result()


def send_large_requests(site: Site) -> dict[str, int]:
    """Send the limits benchmark's requests at ten times their usual size as a tenant, and return the statuses."""
    site.kubectl("-n", "team", "create", "rolebinding", "api", "--clusterrole=admin", "--serviceaccount=team:default")
    token = site.kubectl("-n", "team", "create", "token", "default").strip()
    ca_file = ClusterHome(site.operator.home, OTHER).pki / "ca.crt"
    statuses = {}
    for name, (prepare, usual) in TENANT_CASES.items():
        with contextlib.ExitStack() as connections:
            statuses[name] = prepare(Client((site.address, 6443), ca_file, token, connections), 10 * usual)()
    return statuses


@long_run
def test_hostile_tenant_disturbs_neither_another_team_nor_the_services(site: Site) -> None:
    def roll_out() -> None:
        site.kubectl("--as=shop", "-n", "shop", "rollout", "restart", "deployment/web")
        site.kubectl("--as=shop", "-n", "shop", "rollout", "status", "deployment/web", "--timeout=240s")

    def phases() -> dict[str, str]:
        pods = json.loads(site.kubectl("-n", "team", "get", "pods", "-o", "json"))["items"]
        return {pod["metadata"]["name"]: pod["status"]["phase"] for pod in pods}

    for team in ("shop", "team"):
        add_team(site, team)
    for team in ("shop", "team"):
        eventually(lambda team=team: site.fetch(f"{team}.test", "/") == (200, team), f"{team} is served", timeout=180)
    by_name = "curl -sS --max-time 60 http://web.shop.svc.cluster.local./ 2>&1"
    client = hostile.container(f"echo private > /data/file; while sleep 0.5; do {by_name}; done")
    done = site.create(
        "shop",
        hostile.ingress("admin", VICTIM_HOST, "/admin", whitelist_source_range="192.0.2.0/24"),
        hostile.claim("data"),
        hostile.named("v1", "Pod", "client", hostile.pod_spec(client, volumes=hostile.claim_volume("data"))),
    )
    assert done.code == 0, done.err
    site.kubectl("-n", "shop", "wait", "--for=condition=Ready", "pod/client", "--timeout=180s")
    volume = site.kubectl("-n", "shop", "get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}")
    invocations = site.unit(" ".join(USERS), "InvocationID")

    with ingress_traffic(site) as responses, contextlib.ExitStack() as idle:
        for _ in range(300):
            idle.enter_context(socket.create_connection((site.address, 10250), timeout=60))
        cases = (
            *hostile.ingress_cases(),
            *hostile.pod_cases(),
            *hostile.service_cases(site.address),
            *hostile.volume_cases(volume),
            *hostile.controller_cases(),  # last, because they use up the Pod quota
        )
        done = site.create("team", *cases)
        # Each case is either stored or rejected by the apiserver.
        assert done.out.count(" created") + len(re.findall(r"^(Error from server|The \w+ )", done.err, re.M)) >= len(
            cases
        )
        assert "Use of external IPs is denied" in done.err
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            large_requests = pool.submit(send_large_requests, site)
            roll_out()
        statuses = large_requests.result()
        assert statuses.pop("header of blanks") == 401  # the only request without a token
        assert {name: status for name, status in statuses.items() if status == 401 or status >= 500} == {}
        assert (statuses["body"], statuses["empty containers"]) == (201, 413)

        finished = ("deep", *(f"fifo-{number}" for number in range(6)))
        eventually(lambda: {phases()[name] for name in finished} == {"Succeeded"}, "the Pods end", timeout=240)
        site.kubectl("get", "--raw", "/api/v1/namespaces/team/pods/page:8080/proxy/page.html")
        assert site.create("shop", hostile.ingress("later", "later.test")).code == 0
        eventually(lambda: site.fetch("later.test", "/") == (200, "shop"), "a later Ingress is served", timeout=120)
        for host in ("zone.test", "secret.test", "slow.test", "loopback.test"):
            assert site.fetch(host, "/", Authorization="Basic dXNlcjp4")[0] != 200, host
        for path in ("/admin/", "//admin/", "/./admin/", "/login/../admin/", "/%61dmin/"):
            assert site.fetch(VICTIM_HOST, path)[0] in (400, 403), path
        assert phases()["reader"] == "Pending"
        assert "true" not in site.kubectl("-n", "team", "get", "volumesnapshots", "-o", "jsonpath={..readyToUse}")
        slices = ("get", "endpointslices", "-l", "kubernetes.io/service-name=gateway", "-o", "jsonpath={..addresses}")
        assert site.address not in site.kubectl("-n", "team", *slices)

        site.kubectl("--as=team", "-n", "team", "delete", "pods", "-l", "hostile", "--timeout=240s")
        roll_out()

    assert set(responses) == {(200, "shop")}
    assert set(site.kubectl("-n", "shop", "logs", "client").splitlines()) == {"shop"}
    assert site.unit(" ".join(USERS), "InvocationID") == invocations
