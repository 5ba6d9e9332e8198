"""kube-proxy's CNI configuration file, which other programs may chain plugins into."""

import json
import pathlib

import pytest

from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME, configuration, write_configuration


def test_chained_plugin_is_kept(tmp_path: pathlib.Path) -> None:
    own, changed = configuration(["10.244.0.0/24"], 1450), configuration(["10.244.0.0/24"], 1400)
    chained = {"type": "istio-cni", "log_level": "info"}
    (tmp_path / FILE_NAME).write_text(json.dumps({**own, "plugins": [*own["plugins"], chained]}))

    assert not write_configuration(tmp_path, own)
    assert write_configuration(tmp_path, changed)
    assert json.loads((tmp_path / FILE_NAME).read_text())["plugins"] == [*changed["plugins"], chained]


@pytest.mark.parametrize("damaged", ["", '{"plugins": [', "[]", '{"plugins": [1]}', '{"plugins": [{}]}'])
def test_damaged_file_is_replaced(tmp_path: pathlib.Path, damaged: str) -> None:
    own = configuration(["10.244.0.0/24"], 1450)
    (tmp_path / FILE_NAME).write_text(damaged)

    assert write_configuration(tmp_path, own)
    assert json.loads((tmp_path / FILE_NAME).read_text()) == own
