"""A federation's DNS settings are stored and replaced as a unit; their keys are files readable only by the owner."""

from pathlib import Path

import pytest

from inventory.model import ZoneSettings
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import FEDERATION_LATE_UNITS, HostFacts, UnitFacts
from provisioner.phases.issue_certificates import host_files
from provisioner.phases.zone_keys import (
    CREDENTIALS,
    TRANSFER_KEY,
    UPDATE_KEY,
    keep_zone_keys,
    pending_zone_keys,
    read_zone_keys,
)
from provisioner.plan import units_to_stop
from provisioner.state import FEDERATION, ClusterHome

HOSTS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
BIND = ZoneSettings(provider="rfc2136", servers=("192.0.2.53", "192.0.2.54"))


@pytest.fixture
def home(tmp_path: Path) -> ClusterHome:
    """The state directory of a federation with an external DNS provider."""
    federation_home = ClusterHome(tmp_path, "prod", kind=FEDERATION)
    _, record = describe_options(federation_home, ClusterOptions(hosts=HOSTS, dns_zone="fed.example.com", served=BIND))
    federation_home.write_record(record)
    return federation_home


def test_zone_settings_are_kept_until_new_ones_are_given(home: ClusterHome) -> None:
    spec, record = describe_options(home, ClusterOptions())
    assert spec.federation is not None
    assert (spec.federation.served, record) == (BIND, home.read_record())
    spec, _ = describe_options(home, ClusterOptions(served=ZoneSettings(secondaries=("192.0.2.7",))))
    assert spec.federation is not None
    assert (spec.federation.served.provider, spec.federation.served.servers) == ("embedded", ())


def test_name_server_is_stopped_when_an_external_provider_serves_the_zone(home: ClusterHome) -> None:
    facts = HostFacts(units={"federation-dns": UnitFacts(active=True)})
    for served, stopped in ((None, ["federation-dns"]), (ZoneSettings(), [])):
        spec, _ = describe_options(home, ClusterOptions(served=served))
        assert units_to_stop(spec.hosts[0], facts, FEDERATION_LATE_UNITS) == stopped


def test_keys_are_stored_once_and_removed_when_omitted(home: ClusterHome, tmp_path: Path) -> None:
    (tmp_path / "tsig").write_bytes(b"secret")
    home.pki.mkdir()
    keys = read_zone_keys({UPDATE_KEY: tmp_path / "tsig", CREDENTIALS: tmp_path / "tsig"})
    assert pending_zone_keys(keys, home.pki) == ["store zone-update.key", "store zone-credentials"]
    keep_zone_keys(keys, home.pki)
    assert (home.pki / UPDATE_KEY).stat().st_mode & 0o777 == 0o600
    assert pending_zone_keys(keys, home.pki) == pending_zone_keys(None, home.pki) == []
    spec, _ = describe_options(home, ClusterOptions())
    assert host_files(spec.hosts[0], home.pki)[UPDATE_KEY] == str(home.pki / UPDATE_KEY)

    fewer = {TRANSFER_KEY: b"another"}
    assert pending_zone_keys(fewer, home.pki) == [
        "store zone-transfer.key", "remove zone-update.key", "remove zone-credentials",
    ]  # fmt: skip
    keep_zone_keys(fewer, home.pki)
    assert {UPDATE_KEY, CREDENTIALS} & host_files(spec.hosts[0], home.pki).keys() == set()


def test_a_key_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(InventoryError, match=r"cannot use .*nowhere"):
        read_zone_keys({UPDATE_KEY: tmp_path / "nowhere"})
