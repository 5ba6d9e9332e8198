"""Loading and validation of the settings for registries, the control plane and nodes, and what they export."""

import dataclasses
import json
import tomllib
from typing import Any

import jsonschema  # type: ignore[import-untyped]  # its type stubs are not a dependency
import pytest
import yaml
from hypothesis import given, strategies

from cluster.apiserver.admission.chain import ALWAYS_ON, OFF_BY_DEFAULT, PLUGINS
from cluster.apiserver.audit import policy
from cluster.apiserver.flags import options as apiserver
from cluster.controller_manager import __main__ as controller_manager
from cluster.kube_proxy import __main__ as kube_proxy
from cluster.kubelet import __main__ as kubelet
from cluster.kubelet.configuration import from_configuration
from cluster.scheduler import __main__ as scheduler
from inventory.ansible_export import as_literal
from inventory.errors import InvalidInventoryError
from inventory.json_schema import inventory_schema
from inventory.kept import with_kept_settings
from inventory.kept_model import NOTHING_KEPT, KeptSettings
from inventory.load import load_cluster
from inventory.model import ClusterSpec, FederationSettings
from inventory.service_options import flags as service_flags
from inventory.service_options.kubelet import KUBELET
from inventory.settings import containerd, control_plane
from inventory.settings.export import settings_variable
from inventory.settings.node_labels import kubelet_labels
from inventory.settings.quoting import systemd_word, toml_string
from tests.earlier_defaults import FIRST

HOST = {"name": "a", "address": "192.0.2.1"}
OIDC = {"issuer_url": "https://id.example.com", "client_id": "k"}


def load(**document: Any) -> ClusterSpec:
    document = {"hosts": [HOST], **document}
    spec = load_cluster(yaml.safe_dump(document), "test")
    jsonschema.validate(document, inventory_schema())
    return spec


def exported(spec: ClusterSpec, **facts: str) -> dict[str, Any]:
    return settings_variable(spec, spec.hosts[0], str, **facts)


def test_host_overrides_its_groups_which_override_the_cluster() -> None:
    [host] = load(
        kubelet={"maxPods": 10, "systemReserved": {"cpu": 1, "memory": "1Gi"}},
        files=[{"path": "/etc/a", "content": "cluster"}, {"path": "/etc/b", "content": "cluster"}],
        groups={
            "one": {"kubelet": {"maxPods": 20}, "labels": {"a": "1", "b": "1"}, "taints": ["t=1:NoSchedule"]},
            "two": {"kubelet": {"maxPods": 30}, "files": [{"path": "/etc/a", "content": "two"}]},
            "unused": {"sysctls": {"vm.swappiness": 1}},
        },
        hosts=[
            {
                **HOST,
                "groups": ["one", "two"],
                "kubelet": {"systemReserved": {"cpu": "200m"}},
                "labels": {"b": "2"},
                "taints": ["t=2:NoSchedule", "t:NoExecute"],
            }
        ],
    ).hosts

    assert host.settings.kubelet == {"maxPods": 30, "systemReserved": {"cpu": "200m", "memory": "1Gi"}}
    assert {file.path: file.content for file in host.settings.files} == {"/etc/a": "two", "/etc/b": "cluster"}
    assert (host.labels, host.taints) == ({"a": "1", "b": "2"}, ("t=2:NoSchedule", "t:NoExecute"))
    assert host.settings.sysctls == {}


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"kubelet": {"maxpods": 5}}, 'did you mean "maxPods"'),
        ({"kubelet": {"maxPods": 500}}, "only 253 Pod addresses"),
        ({"registries": {"docker.io": {"mirrors": ["https://[1]"]}}}, "an http or https URL"),
        ({"registries": {"docker.io": {"mirrors": ["https://[1::2::3]"]}}}, "an http or https URL"),
        ({"kubelet": {"systemReserved": {"memory": "1GB"}}}, "is not a quantity"),
        ({"kubelet": {"evictionSoft": {"memory.available": "1Gi"}}}, "evictionSoftGracePeriod"),
        ({"control_plane": {"extra_args": {"apiserver": {"event-tll": "1h"}}}}, 'did you mean "event-ttl"'),
        ({"control_plane": {"extra_args": {"apiserver": {"--event-ttl": "1h"}}}}, 'did you mean "event-ttl"'),
        ({"control_plane": {"extra_args": {"etcd": {"data-dir": "/x"}}}}, "unknown key"),
        ({"control_plane": {"extra_args": {"apiserver": {"v": "1\nUser=root"}}}}, "line break"),
        ({"control_plane": {"extra_args": {"apiserver": {"authorization-mode": "RBAC"}}}}, "Node and RBAC"),
        (
            {"control_plane": {"abac_policy": "a", "extra_args": {"apiserver": {"authorization-mode": "Node,RBAC"}}}},
            "must include ABAC",
        ),
        ({"control_plane": {"admission": {"enable": ["AlwaysPullImage"]}}}, 'did you mean "AlwaysPullImages"'),
        ({"control_plane": {"admission": {"disable": ["PodSecurity"]}, "pod_security": "baseline"}}, "no effect"),
        ({"control_plane": {"oidc": {**OIDC, "issuer_url": "http://id.example.com"}}}, "an https URL"),
        ({"registries": {"https://docker.io": {}}}, "HOST or HOST:PORT"),
        ({"network": {"kube_proxy": False}}, "pod_network: none"),
        ({"sysctls": {"net.ipv4.ip_forward": 0}}, "cannot be changed"),
        ({"runtimes": {"crun": {}}}, 'either "binary"'),
        ({"files": [{"path": "/etc/a"}]}, 'either "source" or "content"'),
        ({"files": [{"path": "/etc/../opt/hanse/a", "content": ""}]}, "a plain absolute path"),
        ({"files": [{"path": "/opt/hanse/a", "content": ""}]}, "no files can be added"),
        ({"data_directories": {"etcd": "/data", "kubelet": "/data/kubelet"}}, "each service needs its own"),
        ({"groups": {"gpu": {}}, "hosts": [{**HOST, "groups": ["gpus"]}]}, 'did you mean "gpu"'),
        ({"hosts": [{**HOST, "interface": "eth0\nEnvironment=A=1"}]}, "line break"),
        ({"hosts": [{**HOST, "interface": "eth{{ 6 * 7 }}"}]}, "an interface name"),
        ({"hosts": [{**HOST, "address": "192.0.2.1,fd00::1%a b"}]}, "IPv6 zone"),
        ({"ssh": {"user": "u{{ 6 * 7 }}"}}, "a user name"),
        ({"ssh": {"bastion": "$(id)@192.0.2.9"}}, "user@host:port"),
    ],
)
def test_invalid_setting_is_rejected(document: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidInventoryError) as raised:
        load(**document)

    assert message in str(raised.value)


def test_federation_rejects_the_settings_of_a_cluster() -> None:
    text = yaml.safe_dump({"hosts": [HOST], "control_plane": {"audit": False}, "registries": {}})

    with pytest.raises(InvalidInventoryError) as raised:
        load_cluster(text, "test", federation=FederationSettings(zone="fed.example.com"))

    assert {fault.path for fault in raised.value.faults} == {("registries",), ("control_plane", "audit")}


@pytest.mark.parametrize(
    ("version", "plane", "is_audited"),
    [
        (FIRST, {}, False),
        (FIRST, {"audit": True}, True),
        (NOTHING_KEPT, {}, True),
        (NOTHING_KEPT, {"audit": False}, False),
    ],
)
def test_clusters_are_audited_unless_they_await_the_upgrade(
    version: KeptSettings, plane: dict[str, bool], is_audited: bool
) -> None:
    spec = with_kept_settings(load(control_plane=plane), version)

    assert ("audit-log-path" in control_plane.apiserver_flags(spec)) is is_audited


def test_apiserver_accepts_the_generated_flags_and_policy(capsys: pytest.CaptureFixture[str]) -> None:
    oidc = {**OIDC, "groups_claim": "g", "required_claims": {"hd": "x", "ok": True}, "signing_algorithms": ["ES256"]}
    spec = load(control_plane={"oidc": oidc, "audit": {"max_backups": 3}, "pod_security": "baseline"})
    flags = [f"--{name}={value}" for name, value in control_plane.apiserver_flags(spec).items()]

    parsed = apiserver.parse(["--etcd-servers=x", "--authorization-mode=RBAC", *flags])

    assert capsys.readouterr().err == ""
    assert (parsed.access.oidc.required_claims, parsed.access.oidc.groups_prefix) == (("hd=x", "ok=true"), "oidc:")
    assert policy.load(control_plane.apiserver_files(spec)[0].content.encode(), "policy").rules


def test_file_that_a_flag_names_restarts_the_service() -> None:
    spec = load(
        files=[{"path": "/etc/scheduler.yaml", "content": "a"}, {"path": "/etc/other", "content": "b"}],
        control_plane={"extra_args": {"scheduler": {"config": "/etc/scheduler.yaml"}}},
    )

    assert {unit: paths for unit, paths in exported(spec)["inputs"].items() if paths} == {
        "apiserver": ["/etc/kubernetes/audit-policy.yaml", "/etc/kubernetes/admission.yaml"],
        "scheduler": ["/etc/scheduler.yaml"],
    }


@pytest.mark.parametrize(
    ("service", "show_help"),
    [
        ("apiserver", apiserver.parse),
        ("controller_manager", controller_manager.parse),
        ("scheduler", scheduler.parse),
        ("kubelet", kubelet.parser().parse_args),
        ("kube_proxy", kube_proxy.parse_flags),
    ],
)
def test_services_have_the_listed_flags(service: str, show_help: Any, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        show_help(["--help"])

    known = {word.strip(",").removeprefix("--") for word in capsys.readouterr().out.split() if word.startswith("--")}
    assert set({**service_flags.CONTROL_PLANE_FLAGS, **service_flags.NODE_FLAGS}[service]) - known == set()


def test_apiserver_has_the_listed_admission_plugins() -> None:
    assert set(service_flags.OPTIONAL_ADMISSION_PLUGINS) <= OFF_BY_DEFAULT
    assert (
        set(service_flags.DEFAULT_ADMISSION_PLUGINS) <= {plugin.name for plugin in PLUGINS} - OFF_BY_DEFAULT - ALWAYS_ON
    )


@pytest.mark.parametrize("name", KUBELET)
def test_kubelet_reads_every_listed_field(name: str) -> None:
    field = KUBELET[name]
    base = {"shutdownGracePeriod": "60s", "evictionSoftGracePeriod": {"memory.available": "9s"}}
    base["imagePullCredentialsVerificationPolicy"] = "NeverVerifyAllowlistedImages"
    examples = {
        "reservedSystemCPUs": "0",
        "evictionSoftGracePeriod": {"memory.available": "5s"},
        "preloadedImagesVerificationAllowlist": ["registry.test/*"],
    }
    by_kind = {
        "integer": field.maximum,
        "boolean": True,
        "words": ["net.core.*"],
        "values": {field.choices[0]: "1Gi"} if field.choices else {},
        "string": field.choices[-1] if field.choices else "30s",
    }

    assert from_configuration({**base, name: examples.get(name, by_kind[field.kind])}) != from_configuration(base)


def test_mirror_uses_the_trust_settings_of_its_own_entry() -> None:
    spec = load(
        registries={"docker.io": {"mirrors": ["https://m.example.com/v2/hub"]}, "m.example.com": {"ca": "ca.crt"}}
    )

    assert tomllib.loads(containerd.registry_files(spec)[0].content) == {
        "server": "https://registry-1.docker.io",
        "host": {
            "https://m.example.com/v2/hub": {
                "capabilities": ["pull", "resolve"],
                "ca": "/etc/containerd/certs.d/m.example.com/ca.crt",
                "override_path": True,
            }
        },
    }


@pytest.mark.parametrize(
    ("version", "network", "expected"),
    [
        ("1.6.20", "vxlan", {"bin_dir": "/opt/hanse/current/cni/bin"}),
        ("2.0.5", "none", {"bin_dir": "/opt/cni/bin"}),
        ("2.1.9", "vxlan", {"bin_dirs": ["/opt/hanse/current/cni/bin", "/opt/cni/bin"]}),
        ("2.1.9", "none", {"bin_dirs": ["/opt/cni/bin", "/opt/hanse/current/cni/bin"]}),
    ],
)
def test_cni_plugin_directories_suit_the_containerd_version(version: str, network: str, expected: object) -> None:
    variable = exported(load(network={"pod_network": network}), containerd_version=version)

    assert tomllib.loads(variable["containerd"]["plugin_directories"]) == expected


def test_kubelet_registers_only_with_labels_that_it_may_set() -> None:
    allowed = ["tier", "example.com/a", "topology.kubernetes.io/zone", "node.kubernetes.io/instance-type", "myk8s.io/a"]
    others = ["node-role.kubernetes.io/worker", "node-restriction.kubernetes.io/a", "k8s.io/a"]

    assert list(kubelet_labels(dict.fromkeys(allowed + others, ""))) == allowed


@given(strategies.text())
def test_quoted_text_stays_on_one_line(text: str) -> None:
    assert tomllib.loads(f"a = {toml_string(text)}") == {"a": text}
    assert not set("\r\n\0") & set(toml_string(text) + systemd_word(text))


def test_systemd_expands_nothing_in_a_quoted_word() -> None:
    assert systemd_word('--a=$HOME %h "b" \\') == '"--a=$$HOME %%h \\"b\\" \\\\"'


def test_ansible_reads_marked_values_as_text() -> None:
    from ansible.parsing.dataloader import DataLoader
    from ansible.template import Templar, trust_as_template

    def evaluated(inventory: object) -> object:
        return Templar().template(DataLoader().load(trust_as_template(json.dumps(inventory))))

    inventory = {"remote_write": [{"password": "p{{ 6 * 7 }}", "port": 1}]}

    assert evaluated(inventory) == {"remote_write": [{"password": "p42", "port": 1}]}
    assert evaluated(as_literal(inventory)) == inventory


@pytest.mark.parametrize(
    ("version", "gates", "expected"),
    [
        (NOTHING_KEPT, {}, (True, True)),
        (NOTHING_KEPT, {"ConstrainedImpersonation": False}, (False, True)),
        (FIRST, {}, (False, False)),
        (FIRST, {"ServiceAccountNodeAudienceRestriction": True}, (False, True)),
    ],
)
def test_clusters_have_the_feature_gates_unless_they_await_the_upgrade(version, gates, expected):
    spec = with_kept_settings(load(control_plane={"feature_gates": gates}), version)
    flags = [f"--{name}={value}" for name, value in control_plane.apiserver_flags(spec).items() if "gates" in name]

    assert dataclasses.astuple(apiserver.parse(["--etcd-servers=x", *flags]).feature_gates) == expected


@pytest.mark.parametrize(
    ("version", "policy", "allowlist", "expected"),
    [
        (NOTHING_KEPT, None, [], (None, None)),
        (FIRST, None, [], ("NeverVerify", ())),
        (FIRST, "NeverVerifyPreloadedImages", [], (None, None)),
        (FIRST, "AlwaysVerify", [], ("NeverVerifyAllowlistedImages", ("hanse.local/*",))),
        (
            FIRST,
            "NeverVerifyAllowlistedImages",
            ["a/b"],
            ("NeverVerifyAllowlistedImages", ("a/b", "hanse.local/*")),
        ),
    ],
)
def test_clusters_verify_image_credentials_unless_they_await_the_upgrade(version, policy, allowlist, expected):
    given = {"imagePullCredentialsVerificationPolicy": policy, "preloadedImagesVerificationAllowlist": allowlist}
    spec = load(kubelet={name: value for name, value in given.items() if value})
    written = exported(with_kept_settings(spec, version))["kubelet"]

    settings = from_configuration({name: yaml.safe_load(value) for name, value in written.items()})

    assert (settings.get("image_verification_policy"), settings.get("image_verification_allowlist")) == expected


@pytest.mark.parametrize(
    ("plane", "message"),
    [
        ({"service_accounts": {"issuer": "http://a.test"}}, "an https URL"),
        ({"service_accounts": {"issuer": OIDC["issuer_url"]}, "oidc": OIDC}, "must differ from the issuers"),
        (
            {"service_accounts": {"audiences": ["a"]}, "extra_args": {"apiserver": {"api-audiences": "b"}}},
            "cannot be combined with control_plane.service_accounts.audiences",
        ),
    ],
)
def test_invalid_service_account_settings(plane, message):
    with pytest.raises(InvalidInventoryError, match=message):
        load(control_plane=plane)
