import pytest

from cluster.apiserver.registry.ip_families import init_ip_families
from cluster.machinery.objects import Object


def test_service_with_a_cluster_ip_cannot_require_dual_stack() -> None:
    spec: Object = {"clusterIP": "10.96.9.9", "clusterIPs": ["10.96.9.9"]}
    spec |= {"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}
    assert [error.field for error in init_ip_families(spec, None, ("IPv4",))] == [
        "spec.ipFamilyPolicy",
        "spec.ipFamilies[1]",
    ]


@pytest.mark.parametrize("spec", [{"clusterIP": "None", "clusterIPs": ["None"]}, {"type": "ExternalName"}])
def test_selectorless_headless_and_external_name_services_can_be_dual_stack(spec: Object) -> None:
    requested = {**spec, "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}
    assert init_ip_families(requested, None, ("IPv4",)) == []
