"""The federation's hosts obtain a wildcard certificate through their name servers, and every member gets it."""

import json
import pathlib

from federation.trial import Trial
from tests.fakes.certificate_objects import secure_ingress
from tests.machines.federated import EAST, WEST, describe_after_failure as describe_after_failure, member, servers
from tests.pebble import address_toward, pebble
from tests.waiting import eventually


def test_wildcard_certificate_reaches_every_member(trial: Trial, tmp_path: pathlib.Path) -> None:
    server, host = servers(trial)[-1], f"secure.{trial.zone}"
    read = ("get", "secret/secure", "--ignore-not-found", "-o=jsonpath={.data}")
    with pebble(tmp_path, dns_server=f"{server}:53", address=address_toward(server)) as ca:
        objects = json.dumps(ca.issuer("pebble")) + json.dumps(secure_ingress("default/secure", host, f"*.{host}"))
        trial.kubectl("apply", "-f", "-", stdin=objects)
        try:
            eventually(lambda: "CertificateIssued" in trial.kubectl("describe", "ingress/secure"), "the Event", 120)
            issued = trial.kubectl(*read)
            assert "tls.key" in issued
            eventually(lambda: all(member(trial, region).kubectl(*read) == issued for region in (EAST, WEST)), "copies")
        finally:
            print(trial.kubectl("get", "certificateissuers,managedcertificates", "-o=wide"))
            trial.kubectl("delete", "--ignore-not-found", "certificateissuer/pebble", "ingress/secure", "secret/secure")
