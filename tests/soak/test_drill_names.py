"""
Three etcd members that store their full names are drilled beside production, in one real cluster.

The first drill gets its names from Hanse's cluster DNS. For the second, the cluster's DNS appears to run in Pods of
CoreDNS, as in other distributions. The tests run in order.
"""

import contextlib
import json
import pathlib
import tarfile
from collections.abc import Iterator

import pytest
import yaml

from cluster.data.backups.isolation.objects import namespace_name
from cluster.data.backups.isolation.resolver import corefile
from cluster.settings import WEB_DEMO_IMAGE
from tests.fakes.oci_images import layer_archive
from tests.integration.network.drill_views import DNS, NAMESPACES, RECORDS, Lab, lab as lab
from tests.integration.network.namespaces import program
from tests.machines.conftest import Kubectl, Operator, operator as operator
from tests.package_layers import CONDA_PREFIX, CondaForge, Debian, layer_file
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.soak.guestbook import wait_until
from tests.tutorial_services import new_address
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(900)
NAME, NAMESPACE, IN_NAMESPACE = "drill-names", "records", "--namespace=records"
TEMPORARY = namespace_name(NAMESPACE)
ETCD = Debian("bookworm", ("etcd-server", "etcd-client"))
COREDNS = CondaForge(("coredns",), with_dependencies=False, keep=("bin/coredns",))
ETCD_IMAGE, COREDNS_IMAGE = "hanse.local/etcd:3", "hanse.local/coredns:1"
MEMBERS = f"members.{NAMESPACE}.svc.cluster.local"
APPLICATION = f"""
apiVersion: v1
kind: Service
metadata: {{name: members}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{app: etcd}}
  ports: [{{name: client, port: 2379}}, {{name: peer, port: 2380}}]
---
apiVersion: v1
kind: Service
metadata: {{name: etcd}}
spec: {{selector: {{app: etcd}}, ports: [{{port: 2379}}]}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {{name: services}}
spec: {{hard: {{services: 2}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: etcd}}
spec:
  serviceName: members
  replicas: 3
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: etcd}}}}
  template:
    metadata: {{labels: {{app: etcd}}}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {{runAsUser: 1001, fsGroup: 1001}}
      containers:
      - name: etcd
        image: {ETCD_IMAGE}
        env: [{{name: NAMESPACE, valueFrom: {{fieldRef: {{fieldPath: metadata.namespace}}}}}}]
        command:
        - sh
        - -exc
        - |
          own=`hostname -f` name=`hostname` members=
          test $own = $name.members.$NAMESPACE.svc.cluster.local
          test `cat /var/run/secrets/kubernetes.io/serviceaccount/namespace` = {NAMESPACE}
          for number in 0 1 2; do members=$members,etcd-$number=http://etcd-$number.{MEMBERS}:2380; done
          exec etcd --name=$name --data-dir=/data/etcd --initial-cluster=${{members#,}} \\
            --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://$own:2379 \\
            --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://$own:2380 \\
            --heartbeat-interval=300 --election-timeout=3000
        readinessProbe: {{httpGet: {{path: /health, port: 2379}}, periodSeconds: 2, timeoutSeconds: 5}}
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 512Mi}}}}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: agent}}
spec:
  selector: {{matchLabels: {{app: agent}}}}
  template:
    metadata: {{labels: {{app: agent}}}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers: [{{name: agent, image: "{WEB_DEMO_IMAGE}", command: [sleep, 1d]}}]
"""
CHECK = f"""
key=`printf saved | base64`
for host in etcd etcd.{NAMESPACE} members members.{NAMESPACE}.svc etcd-1.members etcd-2.{MEMBERS} etcd-0.{MEMBERS}.; do
  curl -sSf -m 20 http://$host:2379/v3/kv/range -d '{{"key":"'$key'"}}' | grep '"count":"1"'
done
curl -sSf -m 20 http://etcd:2379/v3/kv/put -d '{{"key":"'`printf drilled | base64`'"}}'
nslookup -type=srv _peer._tcp.{MEMBERS}. | grep '2380 etcd-1.{MEMBERS}'
"""
REVERSE = f"""
address=`nslookup -type=a etcd-1.{MEMBERS}. | sed -n 's/^Address: //p'`
nslookup $address | grep 'etcd-1\\.[a-z]*\\.{NAMESPACE}.svc.cluster.local'
"""


@pytest.fixture(scope="module")
def cluster(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubectl]:
    folder, cache = tmp_path_factory.mktemp(NAME), operator.home / "cache"
    (folder / "etcd.tar").write_bytes(layer_archive(ETCD_IMAGE, layer_file(cache, ETCD).read_bytes()))
    files = layer_file(cache, COREDNS).read_bytes()
    (folder / "coredns.tar").write_bytes(
        layer_archive(COREDNS_IMAGE, files, entrypoint=[f"{CONDA_PREFIX}/bin/coredns"])
    )
    (folder / "inventory.yaml").write_text("image_archives: [etcd.tar, coredns.tar]\n")
    with contextlib.ExitStack() as stack:
        stack.callback(operator.provision, "destroy", NAME, "--purge")
        options = ("--nodes=1", "--no-monitoring", "--no-merge", f"--inventory={folder}/inventory.yaml")
        done = operator.provision("cluster", NAME, *options)
        assert done.code == 0, done.err + done.out
        url = f"s3:{stack.enter_context(seaweedfs(folder, stack.enter_context(new_address())))}/{BUCKET}"
        cluster = Kubectl(operator.home / "clusters" / NAME / "kubeconfig")
        cluster.kubectl("create", "namespace", NAMESPACE)
        cluster.allow_privileged_pods(NAMESPACE)
        keys = [f"--from-literal={name}={value}" for name, value in {**ENVIRONMENT, "RESTIC_PASSWORD": "a"}.items()]
        cluster.kubectl("create", "secret", "generic", "repository", IN_NAMESPACE, *keys)
        cluster.kubectl("apply", IN_NAMESPACE, "--filename=-", stdin=APPLICATION)
        cluster.kubectl("rollout", "status", "statefulset/etcd", IN_NAMESPACE, "--timeout=200s")
        etcdctl(cluster, "put", "saved", "yes")
        schedule = {"apiVersion": "backup.hanse.io/v1alpha1", "kind": "BackupSchedule", "metadata": {"name": "etcd"}}
        spec = {"schedule": "@every 24h", "repository": {"url": url, "secretName": "repository"}}
        cluster.kubectl("apply", IN_NAMESPACE, "--filename=-", stdin=yaml.safe_dump({**schedule, "spec": spec}))
        yield cluster


def etcdctl(cluster: Kubectl, *arguments: str) -> str:
    return cluster.kubectl("exec", "etcd-0", IN_NAMESPACE, "--", "etcdctl", "--command-timeout=30s", *arguments)


def drill(cluster: Kubectl, check: str) -> tuple[dict, set[str]]:
    """Run a drill, and return its status and the images of its Pods."""
    images: set[str] = set()
    printed: set[str] = set()

    def status() -> dict:
        return json.loads(cluster.try_kubectl("get", "drill/etcd", IN_NAMESPACE, "-ojsonpath={.status}").out or "{}")

    def has_ended() -> bool:
        query = ("get", "pods", "--namespace", TEMPORARY, "-ojsonpath={.items[*].spec.containers[*].image}")
        images.update(cluster.kubectl(*query).split())
        if (message := (current := status()).get("message") or "") not in printed:
            printed.add(message)
            print(message, cluster.try_kubectl("logs", "etcd-0", "--namespace", TEMPORARY, "--tail=5").out, flush=True)
        return current.get("lastResult") != before

    before, container = status().get("lastResult"), {"image": WEB_DEMO_IMAGE, "command": ["sh", "-exc", check]}
    patch = {"spec": {"drill": {"schedule": "@every 24h", "timeoutSeconds": 120, "check": container}}}
    cluster.kubectl("patch", "backupschedule/etcd", IN_NAMESPACE, "--type=merge", f"--patch={json.dumps(patch)}")
    wait_until(has_ended, "the drill has ended")
    assert status()["lastResult"]["result"] == "Passed", status()
    assert etcdctl(cluster, "get", "drilled") == ""
    return status(), images


def test_a_quorum_with_full_names_passes_without_its_node_agent(cluster: Kubectl, operator: Operator) -> None:
    status, images = drill(cluster, CHECK + REVERSE)

    assert status["lastRecovery"]["limits"] == ["it left out DaemonSet agent, which has hostNetwork"]
    assert "but it left out DaemonSet agent" in operator.provision("status", NAME).out
    assert COREDNS_IMAGE not in images


def test_it_passes_with_the_clusters_coredns(cluster: Kubectl) -> None:
    in_system = "--namespace=kube-system"
    cluster.kubectl("run", "coredns", in_system, f"--image={COREDNS_IMAGE}", "--labels=dns=own", "--", "-dns.port=1053")
    cluster.kubectl("set", "selector", "service/kube-dns", "dns=own", in_system)

    status, images = drill(cluster, CHECK)

    assert COREDNS_IMAGE in images
    assert len(status["lastRecovery"]["limits"]) == 1


def test_coredns_answers_for_several_namespaces_as_cluster_dns_does(
    lab: Lab, operator: Operator, tmp_path: pathlib.Path
) -> None:
    with tarfile.open(layer_file(operator.home / "cache", COREDNS)) as layer:
        (binary := tmp_path / "coredns").write_bytes(layer.extractfile(f".{CONDA_PREFIX}/bin/coredns").read())
    binary.chmod(0o755)
    (path := tmp_path / "Corefile").write_text(corefile(NAMESPACES, "cluster.local", [DNS]))
    forward = {question: records for question, records in RECORDS.items() if question[1] != "PTR"}  # not in CoreDNS 1.8

    with program(["ip", "netns", "exec", lab.host.name, str(binary), f"-conf={path}"], tmp_path / "log"):
        eventually(lambda: lab.ask(*next(iter(forward)), DNS, 1053), "CoreDNS answers")
        assert {question: lab.ask(*question, DNS, 1053) for question in forward} == forward
