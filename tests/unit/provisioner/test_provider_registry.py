"""Each provider has one descriptor, and no other code depends on which provider it is."""

import ast
import re
from pathlib import Path

import pytest

from cluster.cli_support.options import PROVIDER
from inventory.model import Provider
from provisioner.errors import InventoryError
from provisioner.machines.aws.session import Session
from provisioner.machines.registry import cloud_of, clouds, descriptor_of

ROOT = Path(__file__).parents[3]
FOLDERS = ("provisioner", "inventory", "federation/cli", "federation/host", "cluster/cli_support")
REGISTRY = ROOT / "provisioner/machines/registry.py"
CLOUDS = clouds()
PACKAGES = [f"provisioner.machines.{cloud.provider}" for cloud in CLOUDS]
AMBIGUOUS = ("local", "static")
"""Also the names of a volume type and a CPU policy, for example."""


def outside_provider_packages(word):
    """Return the source files that contain the pattern, because parsing all of them is slow."""
    own = [ROOT / package.replace(".", "/") for package in PACKAGES]
    paths = [path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py") if path.parent not in own]
    return [path for path in sorted(paths) if re.search(word, path.read_text())]


def names_a_provider(node, context):
    if isinstance(node, ast.Tuple | ast.List | ast.Set):
        return any(names_a_provider(item, context) for item in node.elts)
    if isinstance(node, ast.Attribute):
        return re.search(rf"\bProvider\.({'|'.join(Provider.__members__)})\b", ast.unparse(node)) is not None
    is_name = isinstance(node, ast.Constant) and node.value in list(Provider)
    return is_name and (node.value not in AMBIGUOUS or "provider" in ast.unparse(context).lower())


def branches_on_names(node):
    """Return the lines with a comparison, `case` or table key that names a provider."""
    if isinstance(node, ast.ClassDef) and node.name == "Provider":
        return []
    operands = []
    if isinstance(node, ast.Compare):
        operands = [node.left, *node.comparators]
    elif isinstance(node, ast.Dict):
        operands = node.keys
    elif isinstance(node, ast.Match):
        patterns = [pattern for case in node.cases for pattern in ast.walk(case.pattern)]
        operands = [pattern.value for pattern in patterns if isinstance(pattern, ast.MatchValue)]
    own = [node.lineno] if any(names_a_provider(operand, node) for operand in operands) else []
    return own + [line for child in ast.iter_child_nodes(node) for line in branches_on_names(child)]


def test_no_code_outside_a_providers_package_branches_on_its_name():
    paths = outside_provider_packages(rf"Provider\.|[\"']({'|'.join(Provider)})[\"']")
    paths.remove(REGISTRY)

    assert [f"{path}:{line}" for path in paths for line in branches_on_names(ast.parse(path.read_text()))] == []


@pytest.mark.parametrize(
    ("source", "is_branch"),
    [
        ("spec.provider is Provider.AWS", True),
        ("kind != 'hetzner'", True),
        ("record.provider in ('local', 'other')", True),
        ("{Provider.STATIC: 1}[provider]", True),
        ("match provider:\n case Provider.LOCAL: pass", True),
        ("provider or Provider.LOCAL", False),
        ("volume_type == 'local'", False),
    ],
)
def test_the_search_recognizes_branches(source, is_branch):
    assert bool(branches_on_names(ast.parse(source))) == is_branch


def test_only_the_registry_loads_the_package_of_a_cloud():
    names = "|".join(cloud.provider for cloud in CLOUDS)

    assert outside_provider_packages(rf"(from|import) provisioner\.machines(\.| import .*)({names})\b") == []


def test_no_template_branches_on_the_name_of_a_cloud():
    pattern = rf"[\"']({'|'.join(cloud.provider for cloud in CLOUDS)})[\"']"
    files = [path for path in (ROOT / "playbooks/roles").rglob("*") if path.suffix in (".j2", ".yml")]

    assert [path for path in files if re.search(pattern, path.read_text())] == []


def test_the_registry_the_model_and_the_option_have_the_same_providers():
    [option] = PROVIDER(lambda: None).__click_params__

    assert [descriptor_of(provider).provider for provider in Provider] == list(Provider) == list(option.type.choices)
    assert [cloud.provider for cloud in CLOUDS] == [provider for provider in Provider if provider.is_cloud]


def test_an_unknown_provider_does_not_fall_through_to_another():
    with pytest.raises(InventoryError, match="there is no provider azure"):
        descriptor_of("azure")
    with pytest.raises(InventoryError, match="provider local is not a cloud"):
        cloud_of("local")


def test_an_aws_client_is_created_on_first_use_and_reports_incomplete_credentials(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "made-up")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY", raising=False)

    session = Session("eu-central-1")

    with pytest.raises(InventoryError, match="no usable AWS credentials"):
        _ = session.sts
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "made-up")
    assert session.sts is session.sts
