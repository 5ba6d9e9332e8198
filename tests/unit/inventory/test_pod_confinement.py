"""The Pod Security level and the seccomp profile that an inventory gives its hosts."""

import json
from typing import Any

import pytest
import yaml

from inventory.hardening.policy import hardened_cluster, hardened_host, policy_of
from inventory.load import load_cluster
from inventory.settings.export import settings_variable

ADMISSION = "/etc/kubernetes/admission.yaml"


def settings_of_host(text: str) -> dict[str, Any]:
    spec = load_cluster(f"hosts: [{{name: one, address: 192.0.2.1}}]\n{text}", "hosts.yaml")
    policy = policy_of(spec)
    return settings_variable(hardened_cluster(spec, policy), hardened_host(spec.hosts[0], policy), str)


def enforced_level(settings: dict[str, Any]) -> str | None:
    files = [
        yaml.safe_load(file["content"]) for file in settings["control_plane"]["files"] if file["path"] == ADMISSION
    ]
    plugins = {plugin["name"]: plugin["configuration"] for file in files for plugin in file["plugins"]}
    return plugins["PodSecurity"]["defaults"]["enforce"] if "PodSecurity" in plugins else None


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ("", "baseline"),
        ("hardening: none", "baseline"),
        ("hardening: cis", "baseline"),
        ("control_plane: {pod_security: {warn: restricted}}", "baseline"),
        ("control_plane: {pod_security: {enforce: privileged, warn: baseline}}", "privileged"),
        ("hardening: cis\ncontrol_plane: {admission: {disable: [PodSecurity]}}", None),
    ],
)
def test_baseline_is_enforced_unless_the_inventory_chooses_otherwise(text: str, level: str | None) -> None:
    settings = settings_of_host(text)

    assert enforced_level(settings) == level
    assert any(f"--admission-control-config-file={ADMISSION}" in flag for flag in settings["flags"]["apiserver"])


def test_the_level_privileged_needs_no_configuration() -> None:
    settings = settings_of_host("control_plane: {pod_security: privileged}")

    assert enforced_level(settings) is None
    assert not any("admission-control-config-file" in flag for flag in settings["flags"]["apiserver"])


def test_stating_the_kubelets_defaults_does_not_reorder_its_file() -> None:
    own = "systemReserved: {cpu: 100m}, cpuManagerPolicy: none"
    stated = settings_of_host(f"kubelet: {{seccompDefault: true, shutdownGracePeriod: 60s, {own}}}")

    assert list(stated["kubelet"].items()) == list(settings_of_host(f"kubelet: {{{own}}}")["kubelet"].items())


def test_own_admission_file_does_not_remove_the_level() -> None:
    settings = settings_of_host("control_plane: {extra_args: {apiserver: {admission-control-config-file: /own.yaml}}}")
    flags = [flag.strip('"') for flag in settings["flags"]["apiserver"] if "config-file" in flag]

    assert enforced_level(settings) == "baseline"
    assert flags == [
        f"--default-admission-control-config-file={ADMISSION}",
        "--admission-control-config-file=/own.yaml",
    ]
    assert ADMISSION in settings["inputs"]["apiserver"]


@pytest.mark.parametrize(
    ("text", "expected"), [("", True), ("hardening: none", True), ("kubelet: {seccompDefault: false}", False)]
)
def test_seccomp_is_on_unless_the_inventory_turns_it_off(text: str, expected: bool) -> None:
    assert json.loads(settings_of_host(text)["kubelet"].get("seccompDefault", "false")) is expected
