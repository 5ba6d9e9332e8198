"""A cluster of three masters with default settings and the Ingress, with a webhook and a bucket on its bridge."""

import contextlib
import os
import pathlib
from collections.abc import Iterator

from tests.fakes.notification_receiver import Listener, listening
from tests.machines.applications import Application, NodePort
from tests.machines.conftest import BIN, Done, Operator, run
from tests.machines.problems.manifests import Object, listed, named
from tests.machines.windows import Maintained, local_cluster
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.waiting import eventually

PASSWORD = "a long password"


class Watched(Maintained):
    def __init__(self, operator: Operator, name: str, webhook: Listener, bucket: str, folder: pathlib.Path) -> None:
        super().__init__(operator, name)
        self.webhook, self.bucket, self._folder = webhook, bucket, folder
        (folder / "webhook.url").write_text(f"{webhook.url}/hook\n")
        (folder / "password").write_text(f"{PASSWORD}\n")
        (folder / "password").chmod(0o600)

    def shell(self, command: str) -> Done:
        """Run a command line in the operator's terminal, which has the files and variables that remedies ask for."""
        variables = {
            "KUBECONFIG": str(self.kubeconfig),
            "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
            "RESTIC_REPOSITORY": f"s3:{self.bucket}/{BUCKET}",
            "RESTIC_PASSWORD_FILE": str(self._folder / "password"),
        }
        argv = ["env", f"--chdir={self._folder}", "bash", "-ec", command]
        return run(argv, env=self.operator.env | ENVIRONMENT | variables, timeout=900)

    def must(self, command: str) -> str:
        done = self.shell(command)
        assert done.code == 0, f"{command} ended with {done.code}: {done.err}{done.out}"
        return done.out

    def add_receiver(self) -> None:
        secret = named("v1", "Secret", "hanse-notifications", stringData={"webhook": f"{self.webhook.url}/hook"})
        self.kubectl("apply", "-n", "kube-system", "-f-", stdin=listed(secret))

    def install(self, namespace: str, *objects: Object) -> Application:
        """Apply the objects in a namespace, which is created if necessary."""
        self.kubectl("apply", "-f-", stdin=listed(named("v1", "Namespace", namespace)))
        account = ("get", "serviceaccount/default", "-n", namespace)
        eventually(lambda: self.try_kubectl(*account).code == 0, f"{namespace} admits Pods")
        if objects:
            self.kubectl("apply", "-n", namespace, "-f-", stdin=listed(*objects))
        return Application(self, namespace)

    def back_up(self, namespace: str, cron: str) -> None:
        options = f"--repository=$RESTIC_REPOSITORY --cron='{cron}' --keep-last=3 --share-keys"
        self.must(f"provision backup schedule {self.name} --namespace={namespace} {options}")

    def page(self, host: str, path: str, node: str) -> str:
        """Return what the Ingress of a node serves, or an empty string after an error."""
        response = NodePort(self.addresses[node], 80).request("GET", path, headers={"Host": host})
        return response.text if response.status == 200 else ""


@contextlib.contextmanager
def watched_cluster(operator: Operator, name: str, folder: pathlib.Path) -> Iterator[Watched]:
    """Yield the cluster, which has no receiver yet."""
    with local_cluster(operator, name, 3, "--masters=3", "--ingress") as created:
        bridge = created.addresses[f"{name}-1"].rpartition(".")[0] + ".1"
        with listening(bridge) as webhook, seaweedfs(folder, bridge) as bucket:
            yield Watched(operator, name, webhook, bucket, folder)
