"""Kubelet configuration files and drop-ins."""

from pathlib import Path

import pytest

from cluster.kubelet.__main__ import build_settings, parser
from cluster.kubelet.backoff import BackOff
from cluster.kubelet.configuration import KubeletSettings, SettingsError, from_configuration

KIND = "kind: KubeletConfiguration\n"


def settings(folder: Path, **files: str) -> KubeletSettings:
    (folder / "conf.d" / "more").mkdir(parents=True)
    for name, text in files.items():
        Path(folder, name.replace("__", "/").replace("_", ".")).write_text(text)
    return build_settings(parser().parse_args([f"--config={folder}/main.yaml", f"--config-dir={folder}/conf.d"]))


def test_last_drop_in_overrides_and_other_fields_are_kept(tmp_path: Path) -> None:
    loaded = settings(
        tmp_path,
        main_yaml=KIND + "maxPods: 50\nclusterDomain: a.example\nsystemReserved: {cpu: 100m, memory: 1Gi}",
        conf_d__10_conf=KIND + "maxPods: 60\nsystemReserved: {cpu: 200m}",
        conf_d__more__20_conf=KIND + "maxPods: 70",
        conf_d__30_txt=KIND + "maxPods: 80",
    )

    assert loaded.max_pods == 70
    assert loaded.cluster_domain == "a.example"
    assert loaded.system_reserved == {"cpu": "200m", "memory": "1Gi"}


def test_drop_in_without_kind_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"10\.conf in --config-dir must have kind"):
        settings(tmp_path, main_yaml=KIND, conf_d__10_conf="maxPods: 60")


def test_longest_crash_back_off_is_configurable() -> None:
    def longest(period: str) -> float:
        return from_configuration({"crashLoopBackOff": {"maxContainerRestartPeriod": period}})["max_restart_wait"]

    assert BackOff(longest=longest("3s")).grow("container", 0) == 3
    with pytest.raises(SettingsError, match="not between 1s and 300s"):
        longest("6m")
