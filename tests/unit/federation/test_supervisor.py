"""The supervisor of a federation on the operator's machine."""

import datetime as dt
import ssl

from cluster.clock import utc_now
from cluster.pki.inspect import inspect_certificate
from cluster.single_process import identity as identities
from federation.host import supervisor
from federation.host.processes import Processes, Service


def test_supervisor_renews_a_due_certificate_with_the_same_names(tmp_path, monkeypatch):
    monkeypatch.setattr(identities, "utc_now", lambda: utc_now() - dt.timedelta(days=300))
    identity = identities.ensure_identity(tmp_path, addresses=("127.0.0.9",), service_address="10.96.0.1")
    before = inspect_certificate(identity.certificate.read_bytes())
    processes = Processes(tmp_path / "run")
    processes.start(Service("apiserver", ("sleep", "60")))
    one_round = iter([processes.recorded(), []])
    monkeypatch.setattr(Processes, "recorded", lambda _: next(one_round))
    try:
        supervisor.supervise(processes)
    finally:
        processes.stop("apiserver")
    after = inspect_certificate(identity.certificate.read_bytes())
    assert after.content == before.content
    assert after.not_after > utc_now() + dt.timedelta(days=360)
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(identity.certificate, identity.key)
