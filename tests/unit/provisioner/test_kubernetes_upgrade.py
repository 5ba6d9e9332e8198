"""Changes of the Kubernetes version on simulated hosts, which check the version skew after every restart."""

import itertools
import json
import random

import pytest

from tests.long_runs import LONG
from tests.operators import commands
from tests.operators.properties import check_inventory_is_applied, check_nothing_lost, follow_advice, run_checked
from tests.operators.simulated.api import STATIC_PODS
from tests.operators.simulated.releases import INSTALLED
from tests.operators.simulated.site import simulated_site
from tests.operators.simulated.world import OLD_RELEASE
from tests.operators.site import KILLED
from tests.operators.team import Team
from tests.seeds import SEED

RAISE, LOWER, BACK = (("upgrade", "sim", option) for option in ("--kubernetes=1.37", "--kubernetes=1.36", "--back"))
OLD, PREPARED, NEW = ("1.36", OLD_RELEASE), ("1.36", INSTALLED), ("1.37", INSTALLED)
RULE = "/apis/resource.k8s.io/v1/devicetaintrules/gpu"


@pytest.fixture
def site(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        yield site


def old_cluster(site, masters=1, workers=1):
    team = Team(site, random.Random(1))
    team.succeed(*commands.create(team, masters, workers), f"--release={site.other_release(0, OLD_RELEASE)}")
    site.write_secret(0, "kept", "value")
    team.secrets["kept"] = "value"
    assert settled(team) == OLD
    return team


def settled(team):
    """Follow the advice of `provision status`, and return the version and the release that all hosts then have."""
    follow_advice(team)
    check_nothing_lost(team)
    [version] = team.site.versions(team.hosts())
    assert team.inventory()["kubernetes_version"] == version
    assert all(host["components"]["kubernetes"].startswith(version) for host in team.status["hosts"])
    return version, team.status["hosts"][0]["release"]


def rejection(team, *arguments):
    result = run_checked(team, arguments)
    assert result.exit_code == 2, result
    return str(result)


def etcd_of(site):
    return site._world.member_on(site._world.named("host-1")).etcd


@pytest.mark.parametrize(("stated", "served"), [({}, "1.37"), ({"kubernetes_version": 1.36}, "1.36")])
def test_the_inventory_selects_the_version_of_a_new_cluster_only(site, stated, served):
    team, hosts = Team(site, random.Random(1)), {"hosts": [site.new_host()]}
    team.succeed("cluster", "sim", team.inventory_option(hosts | stated))
    team.succeed("cluster", "sim", team.inventory_option(hosts))

    assert settled(team) == (served, INSTALLED)
    [other] = {"1.36", "1.37"} - {served}
    option = team.inventory_option({"hosts": [*hosts["hosts"], site.new_host()], "kubernetes_version": other})
    for command in (["cluster"], ["nodes", "add"]):
        assert f"`provision upgrade sim --kubernetes {other}`" in rejection(team, *command, "sim", option)


def test_back_undoes_one_upgrade_at_a_time(site):
    team = old_cluster(site)
    assert "cannot serve Kubernetes 1.37" in rejection(team, *RAISE, f"--to={OLD_RELEASE}")
    team.succeed("upgrade", "sim")
    assert settled(team) == PREPARED
    assert "cannot pause" in rejection(team, *RAISE, "--pause-after=masters")

    team.succeed(*RAISE)

    assert settled(team) == NEW
    check_inventory_is_applied(team)
    assert team.succeed(*RAISE, "--dry-run").events[-1]["actions"] == []
    assert "Lower the version first" in rejection(team, "upgrade", "sim", f"--to={OLD_RELEASE}")
    for expected in (PREPARED, OLD):
        team.succeed(*BACK)
        assert settled(team) == expected


def test_removed_apis_in_addons_and_requests_stop_the_upgrade(site):
    team, addon = old_cluster(site, workers=0), site.folder / "classes.yaml"
    addon.write_text("{apiVersion: storage.k8s.io/v1beta1, kind: VolumeAttributesClass, metadata: {name: fast}}")
    team.succeed("cluster", "sim", team.inventory_option(team.inventory() | {"addons": [str(addon)]}))
    for resource, removed in (("ipaddresses", "1.37"), ("later", "1.40")):
        labels = f'group="networking.k8s.io",removed_release="{removed}",resource="{resource}",version="v1beta1"'
        site._world.metrics += f"apiserver_requested_deprecated_apis{{{labels}}} 1\n"

    message = rejection(team, *RAISE)

    assert "classes.yaml has VolumeAttributesClass fast in storage.k8s.io/v1beta1" in message
    assert "requested ipaddresses in networking.k8s.io/v1beta1" in message
    assert "requested later" not in message
    assert team.succeed(*RAISE, "--ignore-removed-apis", "--dry-run").events[-1]["actions"]


def test_a_static_pod_that_refers_to_an_api_object_stops_the_upgrade(site):
    team, hosts = Team(site, random.Random(1)), [site.new_host()]
    inventory = {"hosts": hosts, "kubernetes_version": "1.36", "kubelet": {"staticPodPath": STATIC_PODS}}
    team.succeed("cluster", "sim", team.inventory_option(inventory))
    host = site._world.named("host-1")
    for name, volume in (("agent", {"secret": {"secretName": "login"}}), ("plain", {"emptyDir": {}})):
        pod = {"metadata": {"name": name}, "spec": {"volumes": [volume]}}
        host.files[f"{STATIC_PODS}/{name}.json"] = json.dumps(pod).encode()

    for options in ([], ["--dry-run"], ["--ignore-removed-apis"]):
        message = rejection(team, *RAISE, *options)
        assert f"Pod default/agent-host-1 from host-1:{STATIC_PODS} refers to secrets" in message
        assert "plain" not in message

    host.remove(f"{STATIC_PODS}/agent.json")
    assert team.succeed(*RAISE, "--dry-run").events[-1]["actions"]
    host.stop("kubelet")
    site._world.changed()
    assert "the static Pods on host-1 are not checked" in str(team.succeed(*RAISE, "--dry-run").events)


def test_a_setting_of_the_newer_version_prevents_going_back(site):
    team, source, path = Team(site, random.Random(1)), site.folder / "admission.yaml", "/etc/site/admission.yaml"
    source.write_text("plugins: [{name: ValidatingAdmissionPolicy, configuration: {staticManifestsDir: /etc/site}}]")
    inventory = {
        "hosts": [site.new_host()],
        "hardening": "none",
        "files": [{"path": path, "source": str(source)}],
        "control_plane": {"extra_args": {"apiserver": {"admission-control-config-file": path}}},
    }
    team.succeed("cluster", "sim", team.inventory_option(inventory))

    assert f"{path} has staticManifestsDir" in rejection(team, *LOWER)


def test_a_paused_upgrade_remembers_the_version_and_new_objects_prevent_going_back(site):
    team = old_cluster(site)
    team.succeed(*RAISE, "--pause-after=masters")
    assert site.versions(team.hosts()) == {"1.36"}
    team.succeed("upgrade", "sim")
    assert settled(team) == NEW
    etcd_of(site).put(RULE, {"metadata": {"name": "gpu"}})

    for command in (BACK, LOWER, (*BACK, "--dry-run")):
        assert "DeviceTaintRule gpu" in rejection(team, *command)

    del etcd_of(site).objects[RULE]
    team.succeed(*BACK)
    assert settled(team) == OLD


@pytest.mark.parametrize(
    ("masters", "host", "unit"),
    [(1, "host-1", "kube-apiserver"), (3, "host-2", "kube-apiserver"), (1, "host-2", "kubelet")],
)
def test_a_version_that_fails_is_rolled_back(site, masters, host, unit):
    team = old_cluster(site, masters, workers=int(unit == "kubelet"))
    site._world.broken.add((host, unit, "1.37"))

    assert "all hosts were rolled back to 1.36" in str(team.run(RAISE))

    assert team.succeed("status", "sim").events[-1]["advice"] == []
    assert settled(team) == PREPARED


def test_the_automatic_rollback_stops_for_new_objects(site):
    team = old_cluster(site)
    team.run(RAISE, "after host-1/raise-servers")
    etcd_of(site).put(RULE, {"metadata": {"name": "gpu"}})
    site._world.broken.add(("host-2", "kubelet", "1.37"))

    result = team.run(RAISE)

    assert result.exit_code == 1
    assert "the rollback stopped" in str(result)
    assert "DeviceTaintRule gpu" in str(result)
    site._world.broken.clear()
    assert settled(team) == NEW


def test_a_snapshot_keeps_the_version_unless_its_release_is_restored_too(site):
    team = old_cluster(site, workers=0)
    commands.take_snapshot(team)
    team.succeed(*RAISE)

    for options, expected in (([], NEW), ([f"--release={OLD_RELEASE}"], OLD)):
        team.succeed("etcd", "restore", "sim", team.snapshot.path, *options)
        assert settled(team) == expected


@pytest.mark.parametrize("command", [commands.lose_host, commands.adopt])
def test_a_host_or_the_state_can_be_lost_between_two_versions(site, command):
    team = old_cluster(site, masters=3, workers=0)
    assert team.run(RAISE, "after host-1/raise-servers").exit_code == KILLED

    team.succeed(*command(team), *["--overwrite"] * (command is commands.adopt))

    assert settled(team) == NEW


@pytest.mark.timeout(900)
@pytest.mark.parametrize("reverses", [False, True])
def test_an_upgrade_and_its_rollback_converge_after_a_kill_at_each_step(site, reverses):
    """After the kill, the operator resumes the command or undoes it. A long run tries every 20th failpoint."""
    team = old_cluster(site, masters=3, workers=0) if LONG and not reverses else old_cluster(site)

    def begin(command, failpoint):
        exit_code = team.run(command, failpoint).exit_code
        if exit_code == KILLED and "version_change" not in commands.operation_record(team):  # it was still inspecting
            team.succeed(*command)
        return exit_code

    sample = [("did host-1/raise-clients", "did host-2/lower-clients")]
    others = ((at, at) for at in itertools.count(1 + SEED % 20, 20)) if LONG else ()
    for up, down in itertools.chain(sample, others):
        exit_codes = [begin(RAISE, up)]
        if reverses:
            team.succeed(*BACK)
            assert settled(team) == OLD
            team.succeed(*RAISE)
        assert settled(team) == NEW
        exit_codes.append(begin(BACK, down))
        if reverses:
            team.succeed(*RAISE, f"--to={INSTALLED}")
            assert settled(team) == NEW
            team.succeed(*LOWER, f"--to={OLD_RELEASE}")
        assert settled(team) == OLD
        if exit_codes == [0, 0]:
            break
    print(sum(": killed" in line for line in team.log), "kills")
    assert any("killed" in line and "/raise-" in line for line in team.log)
    assert any("killed" in line and "/lower-" in line for line in team.log)


def test_the_upgrade_warns_if_nothing_renews_the_certificates(site):
    team, dry_run = old_cluster(site, workers=0), ("upgrade", "sim", "--dry-run")
    assert "has no timer that renews them" not in team.succeed(*dry_run).stdout

    team.succeed("cluster", "sim", team.inventory_option({**team.inventory(), "certificate_renewal": "operator"}))

    assert "has no timer that renews them" in team.succeed(*dry_run).stdout
