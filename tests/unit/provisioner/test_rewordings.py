"""An inventory that says the same in other words plans no change, and one that says something else does."""

import dataclasses
import json
import random

import pytest
import yaml

from cluster.kubelet import configuration
from inventory import fields
from inventory.edits import remaining_edits
from inventory.load import load_cluster
from inventory.model import Role
from inventory.recorded import NO_FACTS
from inventory.service_options.kubelet import KUBELET
from inventory.settings.export import settings_variable
from provisioner.actions.describe import ClusterOptions, current_inventory, describe_options
from provisioner.errors import InventoryError
from provisioner.state import FEDERATION, ClusterHome
from tests.long_runs import LONG
from tests.operators.simulated.site import simulated_site
from tests.rewordings import draw_cluster, write_inventory
from tests.seeds import seeds
from tests.unit.provisioner.recorded_cluster import RecordedCluster

HOSTS = [{"name": name, "address": f"192.0.2.{number}"} for number, name in enumerate("edcba", 1)]


@pytest.fixture(autouse=True)
def no_ssh_config(monkeypatch):
    monkeypatch.setenv("HANSE_SSH_CONFIG", "/dev/null")


@pytest.fixture
def cluster(tmp_path):
    return RecordedCluster(tmp_path / "home")


@pytest.fixture
def describe(cluster, tmp_path):
    def described(**document):
        (tmp_path / "hosts.yaml").write_text(yaml.safe_dump({"hosts": HOSTS} | document, sort_keys=False))
        return cluster.describe(tmp_path / "hosts.yaml")

    return described


@pytest.mark.parametrize("seed", seeds(60 if LONG else 4))
def test_other_words_plan_no_change(seed, cluster, tmp_path):
    chance = random.Random(seed)
    description = draw_cluster(chance)
    created = cluster.describe(write_inventory(description, chance, tmp_path / "0", is_new=True))
    assert created.record.recorded == NO_FACTS, "the hosts get the same files as from earlier releases"
    cluster.apply(created)
    variables = cluster.variables(created)

    for number in (1, 2, 3):
        reworded = cluster.describe(write_inventory(description, chance, tmp_path / str(number)))
        assert cluster.variables(reworded) == variables
        assert cluster.changes(reworded) == []
        cluster.home.write_record(reworded.record)

    assert cluster.variables(cluster.describe(None)) == variables
    (tmp_path / "printed").write_text(json.dumps(current_inventory(cluster.home, reworded.record)))
    assert cluster.variables(cluster.describe(tmp_path / "printed")) == variables


def test_a_change_among_other_words_reaches_only_its_host(cluster, describe):
    cluster.apply(describe(monitoring=True, sysctls={"vm.a": 1, "vm.b": 2}))
    hosts = [host | ({"sysctls": {"vm.a": 3}} if host["name"] == "b" else {}) for host in reversed(HOSTS)]

    changed = describe(hosts=hosts, monitoring=True, sysctls={"vm.b": 2, "vm.a": 1})

    assert cluster.changes(changed) == ["b: install the roles' files"]
    assert [host.name for host in changed.spec.hosts if host.monitors] == ["e"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"kubelet": {"systemReserved": {"memory": "1Gi"}}}, {"kubelet": {"systemReserved": {"memory": "1G"}}}),
        ({"kubelet": {"shutdownGracePeriod": "1m"}}, {"kubelet": {"shutdownGracePeriod": "1ms"}}),
        ({"kubelet": {"reservedSystemCPUs": "0-2"}}, {"kubelet": {"reservedSystemCPUs": "0,2"}}),
        ({"kubelet": {"maxPods": 100}}, {}),
        ({}, {"kubelet": {"podPidsLimit": -1}}),
        ({"sysctls": {"vm.a": 1, "vm.b": 2}}, {"sysctls": {"vm.b": 2}}),
        ({"proxy": "http://user:secret@p.example"}, {"proxy": "http://user:Secret@p.example"}),
        ({"logs": {"to": "kafka://a.example:9092/t"}}, {"logs": {"to": "kafka://a.example:9092/T"}}),
        (
            {"registries": {"a.example": {"mirrors": ["https://m.example", "https://n.example"]}}},
            {"registries": {"a.example": {"mirrors": ["https://n.example", "https://m.example"]}}},
        ),
    ],
)
def test_another_meaning_is_applied(cluster, describe, before, after):
    cluster.apply(describe(**before))

    changed = describe(**after)

    assert changed.record.recorded == NO_FACTS
    assert len([change for change in cluster.changes(changed) if "files" in change]) == len(HOSTS)


def test_a_stated_default_applies_when_the_default_changes(cluster, describe):
    cluster.apply(describe())
    cluster.apply(describe(kubelet={"podPidsLimit": 4096}))

    changed = describe(kubelet={"podPidsLimit": 4096}, hardening="none")

    assert changed.spec.hosts[0].settings.kubelet == {"podPidsLimit": 4096}


def test_a_host_that_is_listed_first_becomes_a_worker_and_comes_last(cluster, describe):
    cluster.apply(describe(hosts=HOSTS[1:]))

    spec = describe().spec

    assert [host.name for host in spec.hosts] == ["d", "c", "b", "a", "e"]
    assert ([host.name for host in spec.masters], spec.hosts[-1].roles) == (["d"], {Role.NODE})


def test_omitting_a_master_is_still_rejected(cluster, describe):
    cluster.apply(describe())

    with pytest.raises(InventoryError, match="exists with other hosts"):
        describe(hosts=HOSTS[1:])


def test_the_settings_of_created_machines_keep_their_wording(cluster, tmp_path):
    def describe(text):
        (tmp_path / "machines.yaml").write_text(text)
        return cluster.describe(tmp_path / "machines.yaml")

    with simulated_site(tmp_path / "site", makes_machines=True):
        created = describe(
            "{machines: {count: 2}, pools: {p: {taints: [a:NoSchedule, b:NoSchedule]}}, sysctls: {vm.a: 1, vm.b: 2}}"
        )
        cluster.apply(created)
        groups = "groups: {masters: &all {sysctls: {vm.b: 2, vm.a: 1}}, workers: *all}"
        reworded = describe(f"machines: {{count: 2, pools: {{p: {{taints: [b:NoSchedule, a:NoSchedule]}}}}}}\n{groups}")

        assert cluster.variables(reworded) == cluster.variables(created)


def test_the_addresses_of_a_federation_keep_their_names(tmp_path):
    home = ClusterHome(tmp_path, "fed", kind=FEDERATION)
    options = ClusterOptions(hosts=("192.0.2.1", "192.0.2.2", "192.0.2.3"), dns_zone="fed.example.com")
    created = describe_options(home, options)
    home.write_record(created.record)

    reordered = describe_options(home, dataclasses.replace(options, hosts=options.hosts[::-1]))
    moved = describe_options(home, dataclasses.replace(options, hosts=("192.0.2.9", "192.0.2.3", "192.0.2.1")))

    assert reordered.spec.hosts == created.spec.hosts
    assert [host.address for host in moved.spec.hosts] == ["192.0.2.1", "192.0.2.9", "192.0.2.3"]


@pytest.mark.parametrize(
    ("stated", "left"),
    [({"wait_for_all_members": True}, 3), ({"heartbeat_interval": 400}, 3), ({"heartbeat_interval": 300}, 1)],
)
def test_stating_one_recorded_value_of_etcd_keeps_the_others(stated, left):
    edits = {"etcd": {"heartbeat_interval": 400, "election_timeout": 4000, "wait_for_all_members": True}}

    assert len(remaining_edits(edits, {}, {"etcd": stated})["etcd"]) == left


def test_only_these_lists_have_an_order():
    def ordered(section, prefix=""):
        for name, field in section.items():
            if field.kind in ("words", "sections") and not field.is_set:
                yield prefix + name
            yield from ordered(field.section or {}, f"{prefix}{name}.")

    not_on_hosts = ("hosts", "machines", "pools", "hooks", "addons")
    assert [path for path in ordered(fields.CLUSTER) if not path.startswith(not_on_hosts)] == ["registries.mirrors"]


def test_stating_the_default_of_a_kubelets_field_changes_nothing():
    def effective(stated):
        spec = load_cluster(json.dumps({"hosts": [{"name": "a", "address": "192.0.2.1"}], "kubelet": stated}), "a.yaml")
        written = settings_variable(spec, spec.hosts[0], str)["kubelet"]
        document = {name: json.loads(value) for name, value in written.items()}
        settings = configuration.from_configuration({"kind": "KubeletConfiguration", **document})
        return configuration.KubeletSettings(node_name="n", **settings)

    for name, field in KUBELET.items():
        if (default := field.default_items or field.default) is not None:
            assert effective({name: default}) == effective({}), name


def test_the_commands_accept_other_words(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        hosts = [site.new_host() for _ in range(5)]

        def provision(*arguments, hosts, **settings):
            (tmp_path / "hosts.yaml").write_text(yaml.safe_dump({"hosts": hosts, **settings}, sort_keys=False))
            result = site.provision(0, [*arguments, "sim", f"--inventory={tmp_path}/hosts.yaml", "--json"])
            assert result.exit_code == 0, result
            return result.events[-1]

        provision("cluster", hosts=hosts[:4], kubelet={"kubeReserved": {"cpu": "1", "memory": "1Gi"}})
        before = site.fingerprint()
        other = {"kubelet": {"kubeReserved": {"memory": "1024Mi", "cpu": "1000m"}, "maxPods": 110}}

        assert provision("cluster", "--dry-run", hosts=hosts[3::-1], **other)["changes"] == []
        provision("nodes", "add", hosts=hosts[::-1], **other)
        assert provision("cluster", hosts=hosts[::-1], **other)["changes"] == 0

        after = site.fingerprint()
        assert [key for key in before if key.startswith("host-") and after[key] != before[key]] == []
