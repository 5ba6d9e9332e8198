import pytest

from cluster.apiserver.registry.ip_families import init_ip_families
from cluster.machinery.objects import Object


def test_a_service_with_an_address_cannot_ask_for_two_families() -> None:
    spec: Object = {"clusterIP": "10.96.9.9", "clusterIPs": ["10.96.9.9"]}
    spec |= {"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}
    assert [error.field for error in init_ip_families(spec, None, ("IPv4",))] == [
        "spec.ipFamilyPolicy",
        "spec.ipFamilies[1]",
    ]


@pytest.mark.parametrize("spec", [{"clusterIP": "None", "clusterIPs": ["None"]}, {"type": "ExternalName"}])
def test_services_without_address_and_pods_may_name_both(spec: Object) -> None:
    asked = {**spec, "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}
    assert init_ip_families(asked, None, ("IPv4",)) == []
