"""`provision kubeconfig --user`, and shell completion."""

import base64
import datetime as dt
import pathlib

import pytest
import yaml
from click.testing import CliRunner, Result
from cryptography import x509

from provisioner import kubeconfig
from provisioner.actions.describe import describe_record
from provisioner.cli import provision
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.state import ClusterHome, ClusterRecord


@pytest.fixture(autouse=True)
def home(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> ClusterHome:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = ClusterHome(tmp_path, "dev")
    record = ClusterRecord(provider="static", inventory="hosts: [{name: m, address: 127.0.0.1}]", inventory_name="a")
    home.write_record(record)
    spec = describe_record(home, record)
    issue_certificates(spec, home.pki, dt.datetime.now(dt.UTC))
    config = kubeconfig.render("hanse-dev", spec.api_endpoint, spec.api_urls, home.pki)
    home.kubeconfig.write_bytes(kubeconfig.to_bytes(config))
    return home


def call(*arguments: str) -> Result:
    return CliRunner().invoke(provision, ["kubeconfig", *arguments], catch_exceptions=False)


def test_certificate_has_the_user_the_groups_and_the_lifetime(home: ClusterHome) -> None:
    earliest = dt.datetime.now(dt.UTC).replace(microsecond=0)
    config = yaml.safe_load(call("--user=reader", "--group=a", "--group=b", "--ttl=1d2h").stdout)

    [user] = config["users"]
    certificate = x509.load_pem_x509_certificate(base64.b64decode(user["user"]["client-certificate-data"]))
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate((home.pki / "ca.crt").read_bytes()))
    assert certificate.subject.rfc4514_string() == "CN=reader,O=b,O=a"
    assert earliest <= certificate.not_valid_after_utc - dt.timedelta(hours=26) <= dt.datetime.now(dt.UTC)
    assert config["current-context"] == user["name"] == "reader@hanse-dev"


@pytest.mark.parametrize(
    "arguments",
    ["--group=a", "--ttl=1h", "--user=", "--user=a --ttl=8", "--user=a --ttl=366d", "--user=system:node:m"],
)
def test_invalid_options_never_print_credentials(arguments: str) -> None:
    result = call(*arguments.split())
    assert (result.exit_code, result.stdout) == (2, "")


def test_shell_completes_commands_and_options() -> None:
    def completions(line: str) -> list[str]:
        env = {"_PROVISION_COMPLETE": "bash_complete", "COMP_WORDS": line, "COMP_CWORD": str(len(line.split()) - 1)}
        return CliRunner().invoke(provision, env=env, prog_name="provision").stdout.split()

    assert completions("provision state ex") == ["plain,export"]
    assert completions("provision status --ask-pass --js") == ["plain,--json"]
