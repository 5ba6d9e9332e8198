"""Every cluster has an inventory: options edit it, any provider accepts its settings, and it can be printed."""

import dataclasses
import json
import shutil

import jsonschema
import pytest
import yaml
from click.testing import CliRunner

from inventory.ansible_export import cluster_variables
from inventory.errors import InvalidInventoryError
from inventory.hardening.policy import hardened_cluster, hardened_host, policy_of
from inventory.hidden_values import HIDDEN
from inventory.json_schema import inventory_schema
from inventory.kept_model import NOTHING_KEPT, ON_MASTERS, KeptSettings
from inventory.model import LogSettings, Role
from inventory.settings.export import settings_variable
from inventory.sources.cloud import CloudSettings
from inventory.topology import CONTROL_PLANE_TAINT
from provisioner.actions import describe
from provisioner.actions.adopt.read_hosts import kept_settings_of
from provisioner.actions.describe import ClusterOptions, describe_options, describe_record, with_applied_settings
from provisioner.actions.inventory_file import InventoryFile, read_inventory
from provisioner.actions.nodes.resize import with_new_hosts, with_replaced_hosts
from provisioner.cli import provision
from provisioner.errors import HostUnfitError, InventoryError
from provisioner.state import ClusterHome, ClusterRecord
from tests.earlier_defaults import FIRST, OF_0_6
from tests.packages import ROOT

HOSTS = "hosts: [{name: a, address: 192.0.2.1}, {name: b, address: 192.0.2.2}, {name: c, address: 192.0.2.3}]\n"
SETTINGS = """
registries: {registry.test: {credentials: login, mirrors: ["https://mirror.test"]}}
pull_proxy: http://user:sesame@proxy.test:3128
control_plane:
  oidc: {issuer_url: "https://id.test", client_id: kubernetes}
  pod_security: baseline
hooks: {after_provision: [after.yml]}
hardening: cis
maintenance_window: {days: [sun], start: "22:30", end: "01:00"}
kubelet: {maxPods: 50}
monitoring: {remote_write: ["https://user:sesame@a.test/write", "https://a.test/write?db=a&p=sesame"]}
files: [{path: /etc/token, content: "sesame\\n"}, {path: /etc/other, content: "open sesame"}]
"""
CLOUD = CloudSettings(
    cluster_id="0123", region="eu-west-1", zones=("a", "b"), instance_type="m7", image="ami-1", is_prepared=True,
    admin_cidrs=("192.0.2.0/24",),
)  # fmt: skip
EXCEPTIONS = KeptSettings(
    exceptions={
        "hardening.deny_external_ips": False,
        "kubelet.podPidsLimit": -1,
        "network.overlay_sources": ["any"],
        "addon_subdirectories": False,
        "control_plane.feature_gates.ConstrainedImpersonation": False,
    }
)
RECORDS = {
    "local": ClusterRecord(provider="local", nodes=3, subnet="10.89.0.0/24", zone="z", quorum_formed=True),
    "aws": ClusterRecord(provider="aws", nodes=3, cloud=CLOUD, quorum_formed=True),
    "hetzner": ClusterRecord(provider="hetzner", nodes=3, cloud=CLOUD, quorum_formed=True),
    "static": ClusterRecord(provider="static", inventory=HOSTS, inventory_name="/old/a.yaml", quorum_formed=True),
}


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(describe, "require_programs", lambda: None)
    monkeypatch.setattr(describe, "choose_subnet", lambda _: "10.89.0.0/24")
    return ClusterHome(tmp_path / "home", "dev")


def apply(home, text=None, **options):
    file = None if text is None else InventoryFile(text, "/work/dev.yaml")
    spec, record = describe_options(home, ClusterOptions(inventory=file, **options))
    home.write_record(record)
    return spec


def printed(*options):
    result = CliRunner().invoke(provision, ["inventory", "dev", *options], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def effects(home):
    """Return everything that reaches the hosts or the provider."""
    record = home.read_record()
    spec = describe_record(home, record)
    policy = policy_of(spec)
    hosts = [
        (
            dataclasses.replace(host, settings=None),
            json.dumps(settings_variable(hardened_cluster(spec, policy), hardened_host(host, policy), str)),
        )
        for host in spec.hosts
    ]
    files = (spec.hooks, spec.addons, spec.logs, spec.reads_addon_subdirectories, spec.monitoring)
    return hosts, policy, cluster_variables(spec), files, record.cloud, record.pools, record.nodes


def assert_printed_inventory_changes_nothing(home, tmp_path):
    before, text = effects(home), printed()
    jsonschema.validate(yaml.safe_load(text), inventory_schema())
    (path := tmp_path / "elsewhere.yaml").write_text(text)

    home.write_record(describe_options(home, ClusterOptions(inventory=read_inventory(path))).record)

    assert effects(home) == before
    assert yaml.safe_load(printed()) == {"base_directory": str(tmp_path), **yaml.safe_load(text)}


@pytest.mark.parametrize("provider", RECORDS)
def test_settings_apply_with_every_provider(home, provider):
    home.write_record(RECORDS[provider])

    spec = apply(home, SETTINGS + (HOSTS if provider == "static" else ""))

    assert (spec.provider, len(spec.hosts), spec.hardening.profile) == (provider, 3, "cis")
    assert (spec.settings.oidc.client_id, list(spec.settings.registries)) == ("kubernetes", ["registry.test"])
    assert spec.hooks == {"after_provision": ("/work/after.yml",)}
    assert [host.settings.kubelet for host in spec.hosts] == [{"maxPods": 50}] * 3
    assert apply(home) == spec


@pytest.mark.parametrize(
    "created_with", [FIRST, OF_0_6, EXCEPTIONS, NOTHING_KEPT], ids=["first", "0.6", "upgraded", "new"]
)
@pytest.mark.parametrize("settings", ["", SETTINGS], ids=["defaults", "settings"])
@pytest.mark.parametrize("provider", RECORDS)
def test_applying_the_printed_inventory_changes_nothing(home, tmp_path, provider, settings, created_with):
    home.write_record(dataclasses.replace(RECORDS[provider], kept=created_with))
    text = settings + (HOSTS if provider == "static" else "") if settings else None
    apply(home, text, addons=("/addons",), ingress=True, logs=LogSettings(to="loki://logs.test:3100"))

    assert_printed_inventory_changes_nothing(home, tmp_path)


def test_printed_inventory_has_the_current_hosts_and_pools(home, tmp_path):
    apply(home, "machines: {count: 5, pools: {web: {nodes: 2, taints: ['a=b:NoSchedule']}}}")
    cluster = describe_options(home, ClusterOptions())
    cluster, _ = with_replaced_hosts(home, cluster, cluster.spec.hosts[:1], None)
    home.write_record(with_new_hosts(home, cluster, 1, None, control_plane=True)[0].record)

    machines = yaml.safe_load(printed())["machines"]

    assert (machines["count"], machines["masters"], machines["pools"]["web"]["nodes"]) == (6, 4, 2)
    assert_printed_inventory_changes_nothing(home, tmp_path)


def test_printed_inventory_creates_the_same_cluster_whatever_the_defaults(home):
    home.write_record(RECORDS["static"])
    text = printed()
    shutil.rmtree(home.path)

    apply(home, text)

    assert home.read_record().kept == NOTHING_KEPT
    assert printed() == text


def test_secrets_are_printed_only_on_request(home):
    apply(home, SETTINGS, nodes=1)

    assert "sesame" not in printed() + printed("--json")
    assert (printed().count(HIDDEN), printed("--show-secrets").count("sesame")) == (5, 5)
    with pytest.raises(InvalidInventoryError, match=r"dev.yaml:\d+:\d+: files\[0\].content.*--show-secrets"):
        apply(home, printed().replace("/etc/token", "/etc/moved"))


def test_options_combine_with_an_inventory_and_override_it(home):
    spec = apply(
        home, "machines: {count: 2, zone: a}\nnetwork: {pod_cidr: 10.1.0.0/16}", nodes=5, pod_cidr="10.2.0.0/16"
    )

    assert (len(spec.hosts), len(spec.masters), spec.network.pod_cidr) == (5, 3, "10.2.0.0/16")
    assert spec.hosts[0].labels == {"topology.kubernetes.io/zone": "a"}
    later = apply(home, "kubelet: {maxPods: 9}")
    assert (len(later.hosts), later.network.pod_cidr) == (5, "10.2.0.0/16")


def test_a_later_inventory_takes_over_the_keys_that_it_changes(home):
    first = f"{HOSTS}logs: {{to: 'loki://a.test:1', credentials: login}}\n"
    apply(home, first, logs=LogSettings(to="loki://b.test:1"), addons=("/a",), ingress=True)

    assert apply(home, first).logs == LogSettings(to="loki://b.test:1")
    spec = apply(home, f"{HOSTS}logs: {{to: 'loki://c.test:1'}}\naddons: [/a]\nnetwork: {{ingress: false}}")
    assert (spec.logs.to, spec.addons, spec.with_role(Role.INGRESS)) == ("loki://c.test:1", ("/a",), ())
    assert apply(home, HOSTS).addons == ()


def test_settings_alone_create_no_machines(home):
    with pytest.raises(InvalidInventoryError, match='"hosts" is missing'):
        apply(home, SETTINGS)


def test_groups_select_machines_by_role_pool_and_name(home):
    groups = {name: {"kubelet": {"maxPods": n}} for n, name in enumerate(("masters", "workers", "web", "dev-3"), 1)}
    groups["workers"]["taints"] = ["a=b:NoSchedule"]

    spec = apply(home, yaml.safe_dump({"machines": {"count": 3, "pools": {"web": {}}}, "groups": groups}))

    assert [host.settings.kubelet["maxPods"] for host in spec.hosts] == [1, 2, 4, 3]
    assert CONTROL_PLANE_TAINT not in spec.hosts[0].taints, "no untainted worker is left"


@pytest.mark.parametrize(
    ("provider", "text", "message"),
    [
        ("local", "ssh: {user: me}", "dev.yaml:1:1: ssh: Hanse creates the login"),
        ("local", HOSTS, "provider creates its hosts"),
        ("local", "groups: {worker: {}}", 'did you mean "workers"'),
        ("local", "groups: {workers: {labels: {topology.kubernetes.io/zone: b}}}", "gets this label"),
        ("local", "\nkubelet: {maxPods: 999}", "dev.yaml:2:11: kubelet.maxPods"),
        ("local", "control_plane: {virtual_address: 192.0.2.9}", "provider assigns"),
        ("local", "machines: {provider: aws}", "cannot change its provider"),
        ("local", "machines: {image: debian-13}", "require a cloud provider"),
        ("aws", "machines: {instance_type: other}", "cannot be changed"),
        ("aws", "network: {pod_network: host-routes}", "use vxlan"),
        ("aws", "network: {load_balancer_addresses: [192.0.2.9]}", "routes only"),
        ("static", f"{HOSTS}machines: {{count: 3}}", "either `hosts` or `machines`"),
    ],
)
def test_what_cannot_take_effect_is_rejected(home, provider, text, message):
    home.write_record(RECORDS[provider])

    with pytest.raises((InvalidInventoryError, InventoryError), match=message):
        apply(home, text)


def test_running_cluster_keeps_its_settings_when_machines_are_recorded_early(home):
    home.write_record(RECORDS["aws"])
    wanted = describe_options(home, ClusterOptions(inventory=InventoryFile(SETTINGS, "/a.yaml"), nodes=4)).record

    spec = describe_record(home, with_applied_settings(home, wanted))

    assert (len(spec.hosts), spec.settings.oidc) == (4, None)


@pytest.mark.parametrize("commit", ["9abb33b1", "6a492dfa"])
def test_released_options_become_edits(home, tmp_path, commit):
    stored = json.loads((ROOT / "tests" / "released" / "format_1" / commit / "cluster.json").read_text())
    stored |= {"provider": "local", "cloud": None, "subnet": "10.89.0.0/24", "roles": {}, "absent": [], "masters": 1}
    stored |= {"pod_cidr": "10.2.0.0/16", "addons": ["/a"], "ingress": True, "monitoring": True}
    stored["logs"]["to"] = "loki://logs.test:3100"
    is_hardened = "defaults_version" in stored
    home.make()
    (home.path / "cluster.json").write_text(json.dumps(stored | ({"defaults_version": 2} if is_hardened else {})))

    spec, record = describe_options(home, ClusterOptions())

    assert record == home.read_record()
    assert (spec.network.pod_cidr, spec.addons, spec.logs.to) == ("10.2.0.0/16", ("/a",), "loki://logs.test:3100")
    assert (len(spec.with_role(Role.INGRESS)), spec.hosts[0].monitors) == (4, True)
    hardened = KeptSettings(
        earlier={**FIRST.earlier, "hardening": "standard", "audit": True, "addon_subdirectories": True}
    )
    assert spec.kept == (hardened if is_hardened else FIRST)
    assert_printed_inventory_changes_nothing(home, tmp_path)


@pytest.mark.parametrize("created_with", [FIRST, OF_0_6, EXCEPTIONS, NOTHING_KEPT])
def test_adoption_reads_the_defaults_from_a_master(home, created_with):
    home.write_record(dataclasses.replace(RECORDS["static"], kept=created_with))
    spec = apply(home, f"{HOSTS}control_plane: {{audit: {created_with is FIRST}}}")
    files = settings_variable(spec, spec.masters[0], str)["control_plane"]["files"]

    assert kept_settings_of(spec, {"a": {file["path"]: file["content"].encode() for file in files}}) == created_with
    with pytest.raises(HostUnfitError, match="cannot read"):
        kept_settings_of(spec, {"a": {ON_MASTERS: b'{"newer": true}'}})
