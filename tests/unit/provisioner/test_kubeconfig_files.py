"""The kubeconfig points to the shared address, or else to a reachable master."""

import contextlib
import datetime as dt
import pathlib
import socket
import ssl
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from inventory.model import ClusterSpec, ControlPlaneSettings, HostSpec, Role
from provisioner import kubeconfig
from provisioner.actions import kubeconfig_files
from provisioner.machines.existing import ExistingMachines
from provisioner.operations import pod_requests
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.base import CommandResult
from provisioner.transports.login import SshAccess

ROLES = frozenset({Role.CONTROL_PLANE, Role.ETCD, Role.NODE})


def made_run(tmp_path: pathlib.Path, *addresses: str, load_balancer: str = "") -> Run:
    hosts = tuple(HostSpec(name=f"m{n}", address=address, roles=ROLES) for n, address in enumerate(addresses))
    home = ClusterHome(tmp_path, "c")
    spec = ClusterSpec(name="c", hosts=hosts, control_plane=ControlPlaneSettings(load_balancer=load_balancer))
    issue_certificates(spec, home.pki, dt.datetime.now(dt.UTC))
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    return Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())


@contextlib.asynccontextmanager
async def master(run: Run, host: str, address: str) -> AsyncIterator[None]:
    """Serve /readyz on the apiserver port with the host's certificate."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(run.home.pki / "ca.crt"))
    context.verify_mode = ssl.CERT_REQUIRED
    stem = run.home.pki / "hosts" / host / "apiserver"
    context.load_cert_chain(f"{stem}.crt", f"{stem}.key")

    async def ready(request: web.BaseRequest) -> web.Response:
        return web.Response(text="ok")

    runner = web.ServerRunner(web.Server(ready), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, address, 6443, ssl_context=context).start()
        yield
    finally:
        await runner.cleanup()


def server_in(path: pathlib.Path) -> str:
    return str(kubeconfig.read(path)["clusters"][0]["cluster"]["server"])


async def test_kubeconfig_points_to_a_reachable_master_and_keeps_it(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket() as probe:
        if probe.connect_ex(("127.7.7.2", 6443)) == 0:
            pytest.skip("port 6443 is taken on this machine")
    run = made_run(tmp_path, "127.7.7.1", "127.7.7.2", "127.7.7.3")
    users = tmp_path / "users"
    monkeypatch.setenv("KUBECONFIG", str(users))
    async with master(run, "m0", "127.7.7.1"):
        await kubeconfig_files.write_kubeconfig(run)
        assert server_in(run.home.kubeconfig) == "https://127.7.7.1:6443"
        kubeconfig.merge_into_file(users, kubeconfig.read(run.home.kubeconfig))

    async with master(run, "m1", "127.7.7.2"):
        await kubeconfig_files.ensure_reachable_server(run)
        assert server_in(run.home.kubeconfig) == "https://127.7.7.2:6443"
        assert server_in(users) == "https://127.7.7.2:6443"
        async with master(run, "m0", "127.7.7.1"):
            await kubeconfig_files.ensure_reachable_server(run)
            assert server_in(run.home.kubeconfig) == "https://127.7.7.2:6443", "the current master is reachable"

    await kubeconfig_files.ensure_reachable_server(run)
    assert server_in(run.home.kubeconfig) == "https://127.7.7.2:6443", "no master is reachable"


async def test_kubeconfig_moves_to_a_load_balancer_that_was_not_ready(tmp_path, monkeypatch):
    run, users = made_run(tmp_path, "127.7.7.1", "127.7.7.2", load_balancer="127.7.7.9"), tmp_path / "users"
    monkeypatch.setenv("KUBECONFIG", str(users))
    monkeypatch.setattr(kubeconfig_files, "SHARED_ADDRESS_TIMEOUT", 0)
    async with master(run, "m0", "127.7.7.1"):
        await kubeconfig_files.write_kubeconfig(run)
    kubeconfig.merge_into_file(users, kubeconfig.read(run.home.kubeconfig))
    assert server_in(users) == "https://127.7.7.1:6443"

    async with master(run, "m1", "127.7.7.2"):
        await kubeconfig_files.ensure_reachable_server(run)
        assert server_in(users) == "https://127.7.7.2:6443"
        async with master(run, "m1", "127.7.7.9"):
            await kubeconfig_files.ensure_reachable_server(run)
        assert server_in(users) == "https://127.7.7.9:6443"

        await kubeconfig_files.ensure_reachable_server(run)
        assert server_in(users) == "https://127.7.7.9:6443", "an outage does not undo it"


async def test_verify_fails_over_to_another_master_for_exec(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run, requested = made_run(tmp_path, "192.0.2.1", "192.0.2.2"), list[str]()

    async def run_there(server: str, *_: object) -> CommandResult:
        requested.append(server)
        if "192.0.2.1" in server:
            raise ConnectionRefusedError
        return CommandResult(0, "gitVersion", "")

    monkeypatch.setattr(pod_requests, "exec_in_pod", run_there)
    requests = pod_requests.PodRequests(run.spec.api_urls, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    assert (await requests.to_api({"metadata": {"namespace": "default", "name": "web"}})).ok
    assert requested == ["https://192.0.2.1:6443", "https://192.0.2.2:6443"]
