"""
Clusters of one local machine each, made only of upstream's programs, etcd and containerd. Nothing of Hanse runs there.

The default StorageClass `standard` uses the controller manager's provisioner of host paths. There is no cluster DNS.
"""

import concurrent.futures
import contextlib
import dataclasses
import json
import pathlib
import subprocess
import time
from collections.abc import Iterator, Sequence

from provisioner.machines.base_image import REQUIRED_PACKAGES, BaseImage
from provisioner.state import ClusterHome
from tests.fakes.oci_images import pause_image
from tests.machines.conftest import KubectlUser
from tests.machines.plain_hosts import Hosts, booted_hosts
from tests.package_layers import CONDA_PREFIX, CondaForge, layer_file
from tests.waiting import eventually

_RUNTIME = ("containerd", "containernetworking-plugins", "etcd-server", "iproute2", "iptables", "nftables")
IMAGE = BaseImage("bookworm", (*REQUIRED_PACKAGES, *_RUNTIME))
_PROGRAMS = ("kubeadm", "kubelet", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")
PROGRAMS = CondaForge(
    ("kubernetes-server", "kubernetes-node"), with_dependencies=False, keep=tuple(f"bin/{name}" for name in _PROGRAMS)
)
STORAGE_CLASS = "standard"
_PKI, _CONFIG, _PODS = "/etc/kubernetes/pki", "/etc/kubernetes", "10.244.0.0/24"
_FLAGS = {
    "kube-apiserver": f"""--etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range=10.96.0.0/12
        --tls-cert-file={_PKI}/apiserver.crt --tls-private-key-file={_PKI}/apiserver.key --client-ca-file={_PKI}/ca.crt
        --kubelet-client-certificate={_PKI}/apiserver-kubelet-client.crt --kubelet-preferred-address-types=InternalIP
        --kubelet-client-key={_PKI}/apiserver-kubelet-client.key --authorization-mode=Node,RBAC
        --service-account-key-file={_PKI}/sa.pub --service-account-signing-key-file={_PKI}/sa.key
        --service-account-issuer=https://kubernetes.default.svc --enable-admission-plugins=NodeRestriction""",
    "kube-controller-manager": f"""--kubeconfig={_CONFIG}/super-admin.conf --leader-elect=false --secure-port=0
        --service-account-private-key-file={_PKI}/sa.key --root-ca-file={_PKI}/ca.crt --enable-hostpath-provisioner""",
    "kube-scheduler": f"--kubeconfig={_CONFIG}/scheduler.conf --leader-elect=false --secure-port=0",
    "kube-proxy": f"""--kubeconfig={_CONFIG}/super-admin.conf --proxy-mode=nftables --cluster-cidr={_PODS}
        --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0""",
    "kubelet": f"--kubeconfig={_CONFIG}/kubelet.conf --config={_CONFIG}/kubelet.json",
}
_UNIT = """\
[Unit]
After=containerd.service etcd.service volumes.path
StartLimitIntervalSec=0
[Service]
ExecStart={command}
Restart=always
RestartSec=2
[Install]
WantedBy=multi-user.target
"""
_CONTAINERD = """\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "hanse.local/pause:1"
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d"}
"""
_NETWORK = {"type": "bridge", "isDefaultGateway": True, "ipMasq": True, "ipam": {"type": "host-local", "subnet": _PODS}}
_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"x509": {"clientCAFile": f"{_PKI}/ca.crt"}},
    "authorization": {"mode": "AlwaysAllow"},
    "evictionHard": {"memory.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "failSwapOn": False,
    "failCgroupV1": False,
    "featureGates": {"KubeletInUserNamespace": True},  # it then tolerates the kernel settings that it cannot change
    "oomScoreAdj": 0,
}
_FILES = {
    "etc/containerd/config.toml": _CONTAINERD,
    "etc/cni/net.d/10-pods.conflist": json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [_NETWORK]}),
    "etc/default/etcd": "",
    "etc/kubernetes/kubelet.json": json.dumps(_KUBELET),
    # The provisioner writes to /tmp, which a reboot empties, and creates directories that only root can write to.
    "etc/tmpfiles.d/volumes.conf": "d /var/lib/volumes\nL /tmp/hostpath_pv - - - - /var/lib/volumes\n",
    "etc/systemd/system/volumes.path": "[Path]\nPathChanged=/var/lib/volumes\n[Install]\nWantedBy=multi-user.target\n",
    "etc/systemd/system/volumes.service": "[Unit]\nStartLimitIntervalSec=0\n[Service]\n"
    "ExecStart=find /var/lib/volumes -mindepth 1 -maxdepth 1 -perm 0750 -exec chmod 0777 {} +\n",
    **{
        f"etc/systemd/system/{name}.service": _UNIT.format(
            command=" ".join([f"{CONDA_PREFIX}/bin/{name}", *flags.split()])
        )
        for name, flags in _FLAGS.items()
    },
}
_START = f"""
set -e
tar -xf - -C /
PATH=$PATH:{CONDA_PREFIX}/bin
cat > /root/kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short | cut -d- -f1)
encryptionAlgorithm: ECDSA-P256
END
kubeadm init phase certs all --config /root/kubeadm.yaml
kubeadm init phase kubeconfig all --config /root/kubeadm.yaml
systemd-tmpfiles --create volumes.conf
systemctl daemon-reload
chown etcd: /var/lib/etcd
systemctl restart containerd etcd
systemctl enable --now volumes.path {" ".join(_FLAGS)}
"""
_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": STORAGE_CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "kubernetes.io/host-path",
}


@dataclasses.dataclass
class UpstreamCluster(KubectlUser):
    hosts: Hosts
    number: int

    @property
    def name(self) -> str:
        return self.hosts.spec.hosts[self.number].name

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.hosts.root(self.number) / "etc/kubernetes/super-admin.conf"

    def cut_power(self) -> None:
        self.hosts.machines.kill(self.name)

    def restore_power(self) -> None:
        self.hosts.machines.start(self.name)
        self._wait_until_ready()

    def load_image(self, archive: pathlib.Path) -> None:
        self.shell("ctr --namespace=k8s.io images import -", archive)

    def shell(self, script: str, stdin: pathlib.Path = pathlib.Path("/dev/null")) -> str:
        with stdin.open("rb") as file:
            argv = [*self.hosts.ssh(self.number), script]
            done = subprocess.run(argv, stdin=file, capture_output=True, text=True, timeout=600, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def install(self, programs: pathlib.Path) -> None:
        for name, content in _FILES.items():
            (path := self.hosts.root(self.number) / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)
        self.shell(_START, programs)
        (pause := self.hosts.home.path / f"pause-{self.number}.tar").write_bytes(pause_image())
        self.load_image(pause)
        self._wait_until_ready()
        self.kubectl("create", "-f", "-", stdin=json.dumps(_CLASS))

    def _wait_until_ready(self) -> None:
        wait = ("wait", f"node/{self.name}", "--for=condition=Ready", "--timeout=10s", "--request-timeout=20s")
        eventually(lambda: not self.try_kubectl(*wait).code or time.sleep(2), "the node is ready", timeout=300)


@contextlib.contextmanager
def upstream_clusters(home: pathlib.Path, name: str, count: int) -> Iterator[Sequence[UpstreamCluster]]:
    """Yield the clusters NAME-1 and so on. `home` is the $HANSE_HOME that has their machines and the cache."""
    programs = layer_file(home / "cache", PROGRAMS)
    with booted_hosts(ClusterHome(home, f"{name}-hosts"), name, [IMAGE] * count) as hosts:
        clusters = [UpstreamCluster(hosts, number) for number in range(count)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(lambda cluster: cluster.install(programs), clusters))
        yield clusters
