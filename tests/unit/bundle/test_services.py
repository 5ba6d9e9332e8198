"""A release has the code that its hosts run."""

from provisioner.bundle.services import copy_services, own_packages


def test_every_module_is_copied_and_no_decision_record(tmp_path):
    for package in own_packages():
        copy_services(package, tmp_path)
        copy = tmp_path / package.name
        modules = [{path.relative_to(root) for path in root.rglob("*.py")} for root in (package, copy)]
        assert modules[0] == modules[1]
        assert not list(copy.glob("decisions/*"))
