"""Volume protection, EndpointSlice mirroring, ServiceCIDRs and tokens, with the real controllers."""

import asyncio
import base64
import datetime
import pathlib
from typing import Any

import jwt
import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.controller_manager.context import ManagerSettings
from cluster.controller_manager.endpoints.endpoint_slice_mirroring import mirrored
from cluster.controller_manager.endpoints.service_cidr import IP_ADDRESSES, SERVICE_CIDRS, would_orphan_addresses
from cluster.controller_manager.nodes.bootstrap_tokens import detached_signature
from cluster.controller_manager.nodes.node_ttl import ttl_for
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from cluster.pki.service_account_key import make_service_account_key
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import MemoryApi

CLAIMS = resources.named("persistentvolumeclaims")
VOLUMES = resources.named("persistentvolumes")
CLASSES = resources.named("volumeattributesclasses.storage.k8s.io")


def names(api: MemoryApi, resource: Resource) -> list[str]:
    return sorted(obj["metadata"]["name"] for obj in api.list(resource))


# --- volumes -----------------------------------------------------------------------------------------------------

PROTECTION = (
    "persistentvolumeclaim-protection-controller,persistentvolume-protection-controller,"
    "volumeattributesclass-protection-controller"
)


def claim(name: str, **spec: Any) -> Object:
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **spec}
    metadata = {"name": name, "namespace": "default", "finalizers": ["kubernetes.io/pvc-protection"]}
    return {"metadata": metadata, "spec": claim_spec}


def test_claim_is_deleted_once_no_running_pod_uses_it() -> None:
    async def play() -> tuple[list[str], list[str]]:
        api = MemoryApi()
        await HollowCluster(api).start()
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "used"}}]
        spec = {"containers": [{"name": "main", "image": "v1"}], "volumes": volumes}
        async with managed(api, PROTECTION):
            for name in ("used", "free"):
                await api.create(CLAIMS, claim(name))
            await api.create(resources.PODS, {"metadata": {"name": "db", "namespace": "default"}, "spec": spec})
            await settle(api)
            for name in ("used", "free"):
                await api.delete(CLAIMS, "default", name)
            await settle(api)
            during = names(api, CLAIMS)
            await api.delete(resources.PODS, "default", "db")
            await settle(api)
            return during, names(api, CLAIMS)

    assert virtual_time.run(play()) == (["used"], [])


def test_volumes_and_classes_are_deleted_once_unreferenced() -> None:
    async def play() -> list[list[str]]:
        api = MemoryApi()
        volume = {
            "metadata": {"name": "disk", "finalizers": ["kubernetes.io/pv-protection"]},
            "spec": {
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "volumeAttributesClassName": "gold",
                "csi": {"driver": "csi.example.com", "volumeHandle": "1"},
            },
        }
        async with managed(api, PROTECTION):
            await api.create(
                CLASSES, {"metadata": {"name": "gold"}, "driverName": "csi.example.com", "parameters": {"iops": "9"}}
            )
            await api.create(VOLUMES, volume)
            await api.patch(VOLUMES, "", "disk", {"status": {"phase": "Bound"}}, "merge", "status")
            await settle(api)
            seen = []
            await api.delete(CLASSES, "", "gold")
            await api.delete(VOLUMES, "", "disk")
            await settle(api)
            seen.append([*names(api, CLASSES), *names(api, VOLUMES)])
            await api.patch(VOLUMES, "", "disk", {"status": {"phase": "Released"}}, "merge", "status")
            await settle(api)
            seen.append([*names(api, CLASSES), *names(api, VOLUMES)])
            return seen

    assert virtual_time.run(play()) == [["gold", "disk"], []]


# --- endpoints ---------------------------------------------------------------------------------------------------


def endpoints(*subsets: Object, **metadata: Any) -> Object:
    return {"metadata": {"name": "db", "namespace": "default", "uid": "e", **metadata}, "subsets": list(subsets)}


def test_each_subset_and_family_has_its_slice() -> None:
    ports = [{"port": 5432}]
    addresses = [{"ip": "10.0.0.1", "hostname": "one"}, {"ip": "fd00::1"}, {"ip": "db.example.com"}]

    slices, invalid, surplus = mirrored(
        endpoints(
            {"addresses": addresses, "notReadyAddresses": [{"ip": "10.0.0.2"}], "ports": ports}, labels={"a": "b"}
        )
    )

    assert (invalid, surplus) == (1, 0)
    assert [s["addressType"] for s in slices] == ["IPv4", "IPv6"]
    assert slices[0]["ports"] == [{"name": "", "port": 5432, "protocol": "TCP"}]
    assert slices[0]["endpoints"] == [
        {"addresses": ["10.0.0.1"], "conditions": {"ready": True}, "hostname": "one"},
        {"addresses": ["10.0.0.2"], "conditions": {"ready": False}},
    ]
    assert slices[0]["metadata"]["labels"] == {
        "a": "b",
        "kubernetes.io/service-name": "db",
        "endpointslice.kubernetes.io/managed-by": "endpointslicemirroring-controller.k8s.io",
    }


def test_ports_with_the_same_addresses_share_a_slice() -> None:
    first_port, two = {"name": "a", "port": 80}, {"name": "b", "port": 81}
    here, existing = {"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}

    together, *rest = mirrored(
        endpoints({"addresses": [here], "ports": [first_port]}, {"addresses": [here], "ports": [two]})
    )[0]
    apart = mirrored(
        endpoints({"addresses": [here], "ports": [first_port]}, {"addresses": [existing], "ports": [two]})
    )[0]

    assert [port["port"] for port in together["ports"]] == [80, 81]
    assert rest == []
    assert [[e["addresses"][0] for e in s["endpoints"]] for s in apart] == [["10.0.0.1"], ["10.0.0.2"]]


def test_manual_endpoints_are_mirrored_to_slices() -> None:
    async def play() -> list[list[str]]:
        api = MemoryApi()
        metadata = {"name": "db", "namespace": "default"}
        seen: list[list[str]] = []

        async def check() -> None:
            await settle(api)
            slices = api.list(resources.ENDPOINT_SLICES)
            seen.append([e["addresses"][0] for s in slices for e in s["endpoints"]])

        async with managed(api, "endpointslice-mirroring-controller,endpointslice-controller"):
            written = endpoints({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 5432}]})
            del written["metadata"]["uid"]
            await api.create(resources.ENDPOINTS, written)
            await check()
            await api.create(resources.SERVICES, {"metadata": metadata, "spec": {"clusterIP": "None"}})
            await check()
            moved = [{"addresses": [{"ip": "10.0.0.9"}], "ports": [{"port": 5433}]}]
            await api.patch(resources.ENDPOINTS, "default", "db", {"subsets": moved})
            await check()
            await api.delete(resources.ENDPOINTS, "default", "db")
            await check()
        return seen

    assert virtual_time.run(play()) == [[], ["10.0.0.1"], ["10.0.0.9"], []]


@pytest.mark.parametrize(
    ("others", "address", "kept"),
    [
        ((), None, False),
        ((), "192.168.0.24", True),
        ((), "192.168.1.24", False),
        ((), "192.168.0.0", False),
        ((), "192.168.0.255", False),
        ((), "2001:db2::ffff:ffff:ffff:ffff", True),
        (("192.168.0.0/24", "2001:db2::/64"), "192.168.0.23", False),
        (("192.168.0.0/26", "2001:db2::/64"), "192.168.0.23", False),
        (("192.168.0.0/28", "2001:db2::/64"), "192.168.0.23", True),
        (("192.168.0.0/16", "2001:db2::/64"), "192.168.0.23", False),
    ],
)
def test_service_cidr_is_kept_while_only_it_contains_an_address(
    others: tuple[str, ...], address: str | None, kept: bool
) -> None:
    def service_cidr(name: str, *cidrs: str) -> Object:
        return {"metadata": {"name": name}, "spec": {"cidrs": list(cidrs)}}

    going = service_cidr("kubernetes", "192.168.0.0/24", "2001:db2::/64")
    every = [going, service_cidr("other", *others)]

    assert would_orphan_addresses(going, every, [address] if address else []) is kept


def test_service_cidr_becomes_ready_and_is_deleted_after_its_last_address() -> None:
    async def play() -> list[Any]:
        api, states = MemoryApi(), []

        def state() -> Any:
            service_cidr = api.get(SERVICE_CIDRS, "", "more")
            return service_cidr and [(c["status"], c["reason"]) for c in service_cidr["status"]["conditions"]]

        async with managed(api, "service-cidr-controller"):
            await api.create(SERVICE_CIDRS, {"metadata": {"name": "more"}, "spec": {"cidrs": ["203.0.113.0/24"]}})
            labels = {"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"}
            parent = {"resource": "services", "namespace": "default", "name": "web"}
            taken = {"metadata": {"name": "203.0.113.10", "labels": labels}, "spec": {"parentRef": parent}}
            await api.create(IP_ADDRESSES, taken)
            await settle(api)
            states.append(state())
            await api.delete(SERVICE_CIDRS, "", "more")
            await settle(api)
            states.append(state())
            await api.delete(IP_ADDRESSES, "", "203.0.113.10")
            await settle(api)
            return [*states, state()]

    assert virtual_time.run(play()) == [[("True", "")], [("False", "Terminating")], None]


# --- tokens ------------------------------------------------------------------------------------------------------


def text(obj: Object, field: str) -> str:
    return base64.b64decode(obj["data"][field]).decode()


def secret(name: str, kind: str, **data: str) -> Object:
    encoded = {key.replace("_", "-"): base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"metadata": {"name": name, "namespace": "kube-system"}, "type": kind, "data": encoded}


def test_token_secret_is_populated_and_deleted_with_its_account(tmp_path: pathlib.Path) -> None:
    private, public = make_service_account_key(temporary=True)
    (tmp_path / "sa.key").write_bytes(private)
    (tmp_path / "ca.crt").write_text("the CA")
    settings = ManagerSettings(service_account_key_file=tmp_path / "sa.key", root_ca_file=tmp_path / "ca.crt")

    async def play() -> tuple[Object, list[str]]:
        api = MemoryApi()
        async with managed(api, "serviceaccount-token-controller", settings=settings):
            account = {"metadata": {"name": "ci", "namespace": "kube-system"}}
            await api.create(resources.SERVICE_ACCOUNTS, account)
            obj = secret("ci-token", "kubernetes.io/service-account-token")
            obj["metadata"]["annotations"] = {"kubernetes.io/service-account.name": "ci"}
            await api.create(resources.SECRETS, obj)
            await settle(api)
            (filled,) = api.list(resources.SECRETS)
            await api.delete(resources.SERVICE_ACCOUNTS, "kube-system", "ci")
            await settle(api)
            return filled, names(api, resources.SECRETS)

    filled, left = virtual_time.run(play())

    assert (text(filled, "namespace"), text(filled, "ca.crt"), left) == ("kube-system", "the CA", [])
    claims = jwt.decode(text(filled, "token"), jwt.Key.load(public, "ES256"))
    assert claims["sub"] == "system:serviceaccount:kube-system:ci"
    assert claims["kubernetes.io/serviceaccount/secret.name"] == "ci-token"


def test_unused_legacy_tokens_are_invalidated_then_deleted() -> None:
    day, invalid = 86400.0, "kubernetes.io/legacy-token-invalid-since"

    async def play() -> list[dict[str, bool]]:
        api, states = MemoryApi(), []
        tracking = {"name": "kube-apiserver-legacy-service-account-token-tracking", "namespace": "kube-system"}
        await api.create(resources.CONFIG_MAPS, {"metadata": tracking, "data": {"since": virtual_time.stamp()[:10]}})
        account = {"metadata": {"name": "ci", "namespace": "kube-system"}}
        account["secrets"] = [{"name": "old"}, {"name": "in-use"}]
        await api.create(resources.SERVICE_ACCOUNTS, account)
        for name in ("old", "in-use", "hand-made"):
            obj = secret(name, "kubernetes.io/service-account-token", token="t")
            obj["metadata"]["annotations"] = {"kubernetes.io/service-account.name": "ci"}
            obj["metadata"]["labels"] = (
                {"kubernetes.io/legacy-token-last-used": "2999-01-01"} if name == "in-use" else {}
            )
            await api.create(resources.SECRETS, obj)
        settings = ManagerSettings(unused_token_period=3 * day)
        async with managed(api, "legacy-serviceaccount-token-cleaner-controller", settings=settings):
            for _ in range(3):
                await asyncio.sleep(4.5 * day)
                secrets = api.list(resources.SECRETS)
                states.append({s["metadata"]["name"]: invalid in (s["metadata"].get("labels") or {}) for s in secrets})
        return states

    first, _, last = virtual_time.run(play())

    assert first == {"old": True, "in-use": False, "hand-made": False}
    assert last == {"in-use": False, "hand-made": False}


def test_bootstrap_token_signs_cluster_info_until_it_expires() -> None:
    async def play() -> tuple[Object, Object, list[str]]:
        api = MemoryApi()
        async with managed(api, "bootstrap-signer-controller,token-cleaner-controller"):
            info = {"metadata": {"name": "cluster-info", "namespace": "kube-public"}, "data": {"kubeconfig": "config"}}
            await api.create(resources.CONFIG_MAPS, info)
            soon = format_time(datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1))
            fields = {"token_id": "abcdef", "token_secret": "0123456789abcdef", "usage_bootstrap_signing": "true"}
            await api.create(
                resources.SECRETS,
                secret("bootstrap-token-abcdef", "bootstrap.kubernetes.io/token", expiration=soon, **fields),
            )
            await asyncio.sleep(60)
            signed = api.get(resources.CONFIG_MAPS, "kube-public", "cluster-info")
            await settle(api)
            await asyncio.sleep(3600)
            after = api.get(resources.CONFIG_MAPS, "kube-public", "cluster-info")
            assert signed is not None
            assert after is not None
            return signed["data"], after["data"], names(api, resources.SECRETS)

    signed, after, left = virtual_time.run(play())

    signature = detached_signature("config", "abcdef", "0123456789abcdef")
    assert signed == {"kubeconfig": "config", "jws-kubeconfig-abcdef": signature}
    assert (after, left) == ({"kubeconfig": "config"}, [])


def test_a_signature_is_what_kubeadm_computes() -> None:
    assert (
        detached_signature("kubeconfig of a cluster", "abcdef", "0123456789abcdef")
        == "eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..Mp-gO2ivOykMhyG4xJ6Jhd8Ja2Txk7lREoT6RbGmTsE"
    )


def test_node_ttl_grows_with_the_cluster_without_flapping() -> None:
    assert [ttl_for(count, 0) for count in (1, 100, 101, 5000)] == [0, 0, 15, 300]
    assert [ttl_for(count, 15) for count in (89, 95, 499)] == [0, 15, 15]
