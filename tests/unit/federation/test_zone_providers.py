"""Which DNS provider settings are passed to the federation's hosts, and what changes when the provider changes."""

import base64
from pathlib import Path

import pytest
from click.testing import CliRunner

from federation.cli import federate
from federation.dns.key_files import read_key_file
from federation.dns.providers.provider import ProviderError
from federation.dns.providers.route53_api import Route53Api
from federation.errors import WrongInputError
from federation.host import hosts
from federation.host.dns_provider import NO_FILES, ProviderFiles, configure_provider, zone_flags
from federation.host.home import FederationConfig, Home
from federation.host.hosts import HostOptions

KEY = f'key "fed" {{ algorithm hmac-sha256; secret "{base64.b64encode(bytes(32)).decode()}"; }};'
HOSTS = FederationConfig("prod", "fed.example.com", provider="static")
BIND = FederationConfig("prod", "fed.example.com", "rfc2136", ("127.0.0.1:9",), provider="static")


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "hanse"))
    return Home("prod")


async def test_key_is_copied_and_passed_as_a_file(home: Home, tmp_path: Path) -> None:
    (tmp_path / "key").write_text(KEY)
    [doubt] = await configure_provider(home, None, BIND, ProviderFiles(key=tmp_path / "key"))
    assert (
        "cannot update zone fed.example.com from this host" in doubt
    )  # nothing listens there, but the hosts may have better access
    flags = zone_flags(home, BIND)
    assert flags == ["--dns-provider=rfc2136", "--dns-server=127.0.0.1:9", f"--dns-key-file={home.dns_key}"]
    assert home.dns_key.read_text() == KEY
    assert await configure_provider(home, BIND, BIND, NO_FILES) == ()  # an unchanged provider is not checked again


def test_secondaries_get_a_stable_key(home: Home) -> None:
    followed = FederationConfig("prod", "fed.example.com", dns_secondaries="192.0.2.7,192.0.2.8", provider="static")
    home.path.mkdir(parents=True)
    flags = zone_flags(home, followed)
    assert flags[:3] == ["--dns-provider=embedded", "--dns-secondary=192.0.2.7", "--dns-secondary=192.0.2.8"]
    key = Path(flags[3].removeprefix("--dns-transfer-key-file="))
    [made] = read_key_file(key)
    assert zone_flags(home, followed) == flags
    assert read_key_file(key) == (made,)
    assert zone_flags(home, HOSTS) == ["--dns-provider=embedded"]


def test_incomplete_provider_settings_leave_no_state(home: Home) -> None:
    with pytest.raises(WrongInputError, match="needs --dns-key-file"):
        hosts.init(home, BIND, HostOptions(hosts="192.0.2.1"), print)
    assert not home.path.exists()


def test_new_provider_does_not_inherit_the_previous_providers_settings(home: Home) -> None:
    home.write(FederationConfig("prod", "fed.example.com", "rfc2136", ("127.0.0.1:9",)))
    rejected = CliRunner().invoke(federate, ("init", "prod", "--dns-provider=rfc2136"))
    assert "needs --dns-key-file" in rejected.output
    rejected = CliRunner().invoke(federate, ("init", "prod", "--dns-provider=embedded", "--dns-zone-id=Z1"))
    assert "--dns-zone-id and --dns-private-zone belong to the DNS provider route53" in rejected.output


async def test_invalid_credentials_are_reported_without_being_shown(tmp_path: Path) -> None:
    file = tmp_path / "credentials"
    for content, why in ((None, "No such file"), ("[other]\naws_access_key_id = AKIA\n", "no profile"), ("AKIA", "no")):
        if content is not None:
            file.write_text(content)
        with pytest.raises(ProviderError, match=why) as caught:
            await Route53Api(0.0, file).call("get_hosted_zone", Id="Z1")
        assert "AKIA" not in str(caught.value)


def test_credentials_are_read_as_an_editor_saves_them(tmp_path: Path) -> None:
    file = tmp_path / "credentials"
    text = "[default]\r\naws_access_key_id = AKIA\r\naws_secret_access_key = a%b\r\n"

    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        file.write_bytes(text.encode(encoding))
        assert Route53Api(0.0, file)._credentials() == {"aws_access_key_id": "AKIA", "aws_secret_access_key": "a%b"}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("init prod --dns-provider=cloudflare", "needs --dns-credentials-file"),  # the stored token is Hetzner's
        ("init prod --dns-credentials-file={file}", "must contain the API token and nothing else"),
        ("init prod --dns-provider=webhook --dns-server=127.0.0.1", "needs one --dns-server with a URL"),
        ("init prod --dns-provider=webhook --dns-server=http://a:secret@127.0.0.1", "without a password"),
        ("dns delegate --dns-provider=hetzner", "the federation has no name servers"),
    ],
)
def test_wrong_options_are_rejected(
    home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: str, message: str
) -> None:
    monkeypatch.setattr("federation.dns.providers.choose._record_api", lambda _: pytest.fail("accepted"))
    home.write(FederationConfig("prod", "fed.example.com", "hetzner"))
    home.dns_credentials.write_text("secret")
    (tmp_path / "file").write_text("HCLOUD_TOKEN=secret")
    rejected = CliRunner().invoke(federate, [word.format(file=tmp_path / "file") for word in arguments.split()])
    assert (rejected.exit_code, home.dns_credentials.read_text()) == (2, "secret")
    assert message in rejected.output
    assert "secret" not in rejected.output
