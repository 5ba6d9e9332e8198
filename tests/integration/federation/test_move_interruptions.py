"""`federate init --move` fails at each call of the provisioner, and is repeated. Local processes play the hosts."""

import contextlib
import json
from pathlib import Path

import dns.message
import dns.query
import pytest

from cluster.api.resources import SECRETS
from cluster.machinery.status_errors import ApiError
from cluster.snapshots import store_file
from federation.errors import UnreachableError
from federation.host import hosts
from federation.host.lifecycle import hosted
from federation.host.lifecycle.moving import steps
from federation.host.processes import Processes, Service
from federation.host.services import APISERVER, DNS_SERVICE, SERVICES
from tests.integration.federation.operated import Api, operated
from tests.integration.federation.recovery import secret
from tests.long_runs import long_run
from tests.ports import free_port
from tests.waiting import eventually


class Hosts:
    """Replaces `provision federation`. Each step of the move fails once after it has taken effect."""

    def __init__(self, operator, folder):
        self.local, self.own = Processes(operator.folder / "run"), Processes(folder)
        self.store, self.kubeconfig, port = folder / "store.db", folder / "kubeconfig", free_port()
        self.server, self.has_store, self.failed = f"https://127.0.0.1:{port}", False, []
        [argv] = (service.argv for service in self.local.recorded() if service.name == APISERVER)
        self.service = Service(APISERVER, (*argv, f"--secure-port={port}", f"--etcd-servers=embedded://{self.store}"))
        config = json.loads(operator.api.kubeconfig.read_text())
        config["clusters"][0]["cluster"]["server"] = self.server
        self.kubeconfig.write_text(json.dumps(config))

    def local_services(self):
        return [name for name in SERVICES if self.local.running(name)]

    def __call__(self, arguments, _report):
        verb = arguments[0]
        if verb == "import-store":
            assert self.local_services() == [DNS_SERVICE]
            if not self.has_store:
                store_file.copy_files(Path(arguments[2]), self.store)
                store_file.seal_copy(self.store, above=0)
            self.has_store = True
        elif verb == "init" and self.has_store:
            self.own.start(self.service)
            eventually(self._is_ready, "the hosts serve")
        else:
            self.own.stop(APISERVER)
        if (step := (verb, self.has_store)) not in self.failed and len(self.failed) < 4:
            self.failed.append(step)
            raise UnreachableError(f"{verb} was interrupted", why="a test", next_step="Repeat it.")
        found = {"kubeconfig": str(self.kubeconfig), "server": self.server, "name_servers": ["192.0.2.1"]}
        return {**found, "provider": "local", "changes": 0, "stopped": []}

    def _is_ready(self):
        with contextlib.suppress(ApiError):
            return Api(self.kubeconfig).call(lambda client: client.request("GET", "/readyz"))
        return False


@long_run
@pytest.mark.timeout(300)
def test_only_one_control_plane_runs_and_the_old_name_server_names_the_hosts(tmp_path, monkeypatch):
    with operated(tmp_path / "home") as operator:
        (tmp_path / "hosts").mkdir()
        played = Hosts(operator, tmp_path / "hosts")
        for module in (steps, hosts, hosted):
            monkeypatch.setattr(module, "provision", played)
        operator.api.create(secret("first"))
        before = operator.api.get(SECRETS, "password")["metadata"]["uid"]
        assert "Add --move" in operator.run("init", "prod", "--nodes=1", code=2)
        assert "no hosts are named" in operator.run("init", "prod", "--move", code=2)
        assert "dns_zone is" in operator.run("init", "prod", "--move", "--nodes=1", "--dns-zone=a.example", code=2)

        for running in (SERVICES, SERVICES, [DNS_SERVICE], [DNS_SERVICE]):
            operator.run("init", "prod", "--move", "--nodes=1", code=4)
            assert played.local_services() == list(running)
        assert "is now served by 192.0.2.1" in operator.run("init", "prod")

        assert operator.api.get(SECRETS, "password")["metadata"]["uid"] == before
        assert played.server in operator.api.kubeconfig.read_text()
        port = json.loads((operator.folder / "federation.json").read_text())["dns_port"]
        question = dns.message.make_query("ns1.fed.example.com", "A")

        def answer():
            with contextlib.suppress(OSError):
                return dns.query.tcp(question, "127.0.0.1", 5, port).answer
            return None

        assert str(eventually(answer, "the old name server responds")[0][0]) == "192.0.2.1"
        assert "Everything is up to date" in operator.run("init", "prod", "--move", "--nodes=1")
    assert played.local_services() == []
