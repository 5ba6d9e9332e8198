"""An agent knows every federation server, both from announcements and after a restart."""

import base64
import datetime as dt
import json

import pytest

from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from federation.agent.credentials import credentials_of
from federation.agent.discovery import DiscoveryError, parse_cluster_info

NOW = dt.datetime.now(dt.UTC)
SERVERS = ("https://192.0.2.1:6443", "https://192.0.2.2:6443")


def announced(**cluster: object) -> bytes:
    """Build the cluster-info ConfigMap."""
    config = {"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]}
    return json.dumps({"data": {"kubeconfig": json.dumps(config)}}).encode()


def test_all_servers_are_announced_in_addition_to_the_shared_endpoint() -> None:
    authority = base64.b64encode(b"PEM").decode()
    more = [{"name": "hanse.io/servers", "extension": {"servers": SERVERS}}]
    info = {"server": "https://192.0.2.9:6443", "certificate-authority-data": authority}
    assert parse_cluster_info(announced(**info)).servers == ("https://192.0.2.9:6443",)  # kubeadm's format
    found = parse_cluster_info(announced(**info, extensions=more))
    assert (found.authority, found.servers) == (b"PEM", ("https://192.0.2.9:6443", *SERVERS))
    with pytest.raises(DiscoveryError, match="cannot parse"):
        parse_cluster_info(b"{}")


def test_server_from_the_join_command_is_tried_first() -> None:
    pair = issue_key_pair(make_authority("fed", now=NOW), CertificateContent("a", usages=(Usage.CLIENT,)), now=NOW)
    held = credentials_of(b"PEM", pair.certificate_pem, pair.key_pem, SERVERS)
    assert held.config(SERVERS[1]).servers == (SERVERS[1], SERVERS[0])
    assert held.config("https://fed.example.com").servers == ("https://fed.example.com", *SERVERS)
