"""Which names a drill's Pods see, and which name servers its policy lets them ask."""

import subprocess

import pytest

from cluster.api.drill_dns import requested_view, view_service
from cluster.api.resources import NAMESPACES, PODS, SERVICES
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.privileges import violates_baseline
from cluster.data.backups.isolation.names import SOURCE, Names, ResolvConf, service_aliases, with_production_names
from cluster.data.backups.isolation.policies import dns_policy, isolating_policy
from cluster.data.backups.isolation.resolver import find_cluster_dns, resolver_objects
from cluster.kubelet.network.name_resolution import hosts_file
from cluster.machinery.objects import copy_object
from tests.fakes.fake_member import FakeMember

GROUP = {"wiki": "drill-wiki", "shop": "drill-shop"}
DEFAULTS = ResolvConf.parse(
    "search drill-wiki.svc.site.test svc.site.test site.test lan\nnameserver 10.43.0.10\noptions ndots:5 edns0\n"
)
NAMES = Names(GROUP, DEFAULTS, "shell", "10.43.0.99")
OWN_NAMESPACE = {"name": "NS", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}}


def in_drill(kind, api_version, name, spec):
    return {
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {"name": name, "namespace": "drill-shop"},
        "spec": spec,
    }


def template(container=(), names=NAMES, reaches_api=False, service="members", **spec):
    pod = {"spec": {"containers": [{"name": "db", **dict(container)}], **spec}}
    workload = in_drill("StatefulSet", "apps/v1", "db", {"serviceName": service, "template": pod})
    return with_production_names(workload, names, (), reaches_api=reaches_api)["spec"]["template"]


def test_a_pod_asks_the_resolver_with_productions_search_list_and_keeps_its_own_settings():
    own = {"searches": ["example.test"], "options": [{"name": "ndots", "value": "2"}], "nameservers": ["192.0.2.1"]}
    assert template(dnsConfig=own)["spec"]["dnsConfig"] == {
        "nameservers": ["10.43.0.99"],
        "searches": ["shop.svc.site.test", "svc.site.test", "site.test", "lan", "example.test"],
        "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}],
    }
    fixed = template(dnsPolicy="None", dnsConfig={"nameservers": ["10.43.0.10"]})
    assert fixed["spec"]["dnsConfig"] == {"nameservers": ["10.43.0.99"]}


def test_the_downward_api_gives_productions_namespace():
    pod = template({"env": [copy_object(OWN_NAMESPACE)]})
    assert pod["metadata"]["annotations"] == {SOURCE: "shop"}
    assert "metadata.namespace" not in str(pod)
    assert str(pod).count(f"metadata.annotations['{SOURCE}']") == 2  # the variable, and the file beside the token
    assert "serviceAccountToken" not in str(template(automountServiceAccountToken=False))


def test_a_pod_that_uses_the_api_has_its_actual_namespace_except_in_names():
    env = [OWN_NAMESPACE, {"name": "NODE", "value": "db@$(POD).members.$(NS).svc.site.test"}]
    container = {"env": env, "args": ["--namespace=$(NS)", "ping db.${NS}.svc db.$NS.svc db.$NSX.svc"]}
    (changed,) = template(container, reaches_api=True)["spec"]["containers"]
    assert changed["env"][0]["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.namespace"
    assert changed["env"][1]["value"] == "db@$(POD).members.shop.svc.site.test"
    assert changed["args"] == ["--namespace=$(NS)", "ping db.shop.svc db.shop.svc db.$NSX.svc"]


def test_a_pods_first_name_in_its_hosts_file_is_productions(tmp_path):
    resources = {"limits": {"memory": "1Gi"}}
    pod = template({"resources": resources}, initContainers=[{"name": "own"}])
    writer, *others = *pod["spec"]["initContainers"], *pod["spec"]["containers"]
    running = {"metadata": {"name": "db-0", "namespace": "drill-shop"}, "spec": {"subdomain": "members"}}
    (tmp_path / "kubelet").write_text(hosts_file(running, ["10.42.0.7"], "site.test"))

    script = writer["command"][-1].replace("/etc/hosts", "kubelet").replace("/names/", "")
    subprocess.run(["sh", "-c", script], cwd=tmp_path, check=True)

    assert (tmp_path / "hosts").read_text().splitlines()[-1].split() == [
        *("10.42.0.7", "db-0.members.shop.svc.site.test", "db-0.members.drill-shop.svc.site.test", "db-0")
    ]
    assert [each["volumeMounts"][0]["mountPath"] for each in others] == ["/etc/hosts"] * 2
    assert writer["resources"] == resources
    assert not violates_baseline(pod)


def test_a_full_name_is_the_hostname_only_if_it_fits():
    assert template(setHostnameAsFQDN=True)["spec"]["setHostnameAsFQDN"]
    assert "setHostnameAsFQDN" not in template(setHostnameAsFQDN=True, service="a" * 35)["spec"]


def test_an_external_name_leads_to_the_drill_if_it_names_a_service_of_the_application():
    def target(name):
        service = in_drill("Service", "v1", "alias", {"externalName": name})
        return with_production_names(service, NAMES, (), reaches_api=False)["spec"]["externalName"]

    assert target("web.wiki.svc.site.test") == "web.drill-wiki.svc.site.test"
    assert target("web.other.svc.site.test") == "web.other.svc.site.test"


def test_without_a_resolver_a_pod_keeps_its_own_names_and_services_get_aliases():
    names = Names(GROUP, DEFAULTS, "shell")
    assert template(names=names) == {"spec": {"containers": [{"name": "db"}]}}
    services = [in_drill("Service", "v1", "db", {"clusterIP": address}) for address in ("10.43.1.1", "None")]
    assert service_aliases(services, names) == [
        {"ip": "10.43.1.1", "hostnames": ["db.shop", "db.shop.svc", "db.shop.svc.site.test"]}
    ]


def test_only_a_valid_mapping_of_a_few_namespaces_gets_a_view():
    assert requested_view(view_service("drill-wiki", GROUP)) == GROUP
    for namespaces in ({}, {"a.b": "drill-wiki"}, {f"a{number}": "drill-wiki" for number in range(101)}):
        assert not requested_view(view_service("drill-wiki", namespaces))


def test_the_namespaces_of_a_drill_reach_each_other():
    spec = isolating_policy("drill-shop", GROUP.values(), ())["spec"]
    for peer in (*spec["ingress"][0]["from"], *spec["egress"][0]["to"]):
        assert peer["namespaceSelector"]["matchExpressions"][0]["values"] == ["drill-shop", "drill-wiki"]


@pytest.mark.parametrize(
    ("namespace", "name", "port", "asked"),
    [
        ("kube-system", "kube-dns", 53, "10.43.0.10"),
        ("kube-system", "rke2-coredns-rke2-coredns", 53, "10.43.0.10"),
        ("names", "default", 5353, "10.43.0.10"),
        ("kube-system", "behind-a-node-cache", 53, "169.254.20.10"),
    ],
)
async def test_the_clusters_dns_is_found_and_allowed_by_its_pods(namespace, name, port, asked):
    async with FakeMember("east") as member, ApiClient(member.config) as client:
        member.put(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "names"}})
        labels = {"k8s-app": "kube-dns"}
        metadata = {"name": name, "namespace": namespace, "labels": labels}
        spec = {"clusterIP": "10.43.0.10", "selector": labels}
        spec["ports"] = [{"port": 53, "protocol": "UDP", "targetPort": port}]
        await client.create(SERVICES, {"metadata": metadata, "spec": spec})
        container = {"name": "dns", "image": "registry.test/coredns:1"}
        await client.create(PODS, {"metadata": metadata, "spec": {"containers": [container]}})

        dns = await find_cluster_dns(client, ResolvConf((asked, "192.0.2.1"), (), ()))

    assert set(dns.addresses) == {asked, "10.43.0.10"}
    by_pods = dns_policy("drill-shop", dns.addresses, dns.services)["spec"]["egress"][-1]
    assert by_pods["ports"] == [{"protocol": "UDP", "port": port}]
    assert by_pods["to"][0]["podSelector"] == {"matchLabels": labels}
    assert by_pods["to"][0]["namespaceSelector"]["matchExpressions"][0]["values"] == [namespace]
    _, workload = resolver_objects(GROUP, "site.test", dns)
    assert workload["spec"]["template"]["spec"]["containers"][0]["image"] == container["image"]
