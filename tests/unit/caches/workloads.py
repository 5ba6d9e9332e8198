"""
For each cache, a way to fill it through the code that owns it.

A workload is created with fresh state. `use` takes a name and returns what a caller would see. `change` is the event
that must invalidate the cache; a cache of a pure function has none.
"""

import contextlib
import datetime as dt
import hashlib
import random
import ssl
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import IPv4Address
from types import SimpleNamespace
from typing import Any

import orjson
import pytest
from cryptography import x509

from cluster.api import defaults, protobuf_encoding, validation
from cluster.api.cel import admission
from cluster.api.printers.columns import columns
from cluster.api.resources import DEPLOYMENTS, PODS, Resource
from cluster.api.schema import schemas
from cluster.api.structural_schema import cel_rules, paths, patterns
from cluster.api.warnings import warnings_of
from cluster.apiserver.admission.event_rate_limit import Limit
from cluster.apiserver.admission.policies.programs import Programs
from cluster.apiserver.authentication import service_account_tokens
from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authentication.service_account_tokens import TokenIssuer, TokenRejected, TokenVerifier
from cluster.apiserver.authentication.webhook import TokenWebhook
from cluster.apiserver.authorization.node import NodeAuthorizer
from cluster.apiserver.authorization.rbac import ROLE_BINDINGS, RbacAuthorizer
from cluster.apiserver.authorization.webhook import AccessWebhook, AccessWebhookSettings
from cluster.apiserver.custom_resources import conversion
from cluster.apiserver.negotiation import negotiate
from cluster.apiserver.requests import Attributes, UserInfo
from cluster.apiserver.webhooks.client import WebhookClient
from cluster.apiserver.webhooks.metrics import WebhookMetrics
from cluster.apiserver.webhooks.service_resolver import ServiceResolver
from cluster.apiserver.worker_processes.metrics_sum import MetricsSum
from cluster.client import metrics
from cluster.client.caching.reads import CachedReads
from cluster.client.delegated_auth import Access, Caller, DelegatedAuth, caller_of_certificate
from cluster.client.events import Correlator
from cluster.client.kubeconfig import ClientConfig
from cluster.controller_manager.garbage_collection.garbage_collector import GarbageCollector
from cluster.controller_manager.garbage_collection.owner_graph import OwnerRef
from cluster.data.copies.restic.cache import ResticCache, new_archives
from cluster.data.repositories import bucket
from cluster.data.repositories.repository import Bucket, Repository
from cluster.dns import access, forwarding
from cluster.dns.names import encode_name
from cluster.dns.records import service_records
from cluster.dns.wire import Type
from cluster.dns.zone import Zone
from cluster.ingress.certificates import names_in
from cluster.ingress.haproxy import access as haproxy_access
from cluster.ingress.options import BasicAuth
from cluster.kube_proxy.load_balancer.ownership import Heartbeats
from cluster.log_shipper import record
from cluster.machinery import protobuf, quantity
from cluster.machinery.objects import Key, copy_object
from cluster.machinery.server_side_apply import managed_fields
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.pki.service_account_key import make_service_account_key
from cluster.pki.service_account_keys import load_verification_keys
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle
from cluster.scheduler.devices.dynamic_resources import DynamicResources
from cluster.scheduler.devices.inventory import Device, DeviceId
from cluster.scheduler.pod_info import PodInfo
from cluster.store import encryption_config
from cluster.store.encoding import Entry, encode_stored
from cluster.store.encryption import Encryption
from cluster.store.own_writes import OwnWrites
from cluster.store.packed_entries import pack
from federation.api.refs import Ref
from federation.api.resources import placement_name
from federation.controllers.member_sync.guards.field_support import FieldSupport
from federation.controllers.member_sync.prune import Pruner
from federation.dns.recordsets import RecordSet, Target
from federation.dns_server.rate_limit import RateLimit
from federation.dns_server.zone import FederationZone
from federation.placement.assignments import PendingDeletion
from federation.placement.tenancy import allowed_clusters
from tests.fakes.object_store import FakeObjects
from tests.fakes.protobuf_encoder import envelope

NAMES = [f"name-{number}" + "x" * 7 * number for number in range(6)]
NOW = "2026-01-01T00:00:00Z"


@dataclass
class Workload:
    use: Callable[[str], Any]
    change: Callable[[], Any] | None = None


@dataclass
class Clock:
    now: float = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now

    def advance(self, seconds: float = 86_400) -> None:
        self.now += seconds


WORKLOADS: dict[tuple[str, ...], Callable[[pytest.MonkeyPatch], Workload]] = {}
STATEFUL = {
    "absent_owners", "address_holder_heartbeats", "event_buckets", "event_rate_buckets", "exited_worker_metrics",
    "finished_deletions", "former_owner_kinds", "metric_series", "restic_caches", "stale_token_warnings",
    "webhook_metrics",
}  # fmt: skip
"""Workloads whose results depend on their table, because it counts or records what has happened."""


def fills(names: str):
    return lambda create: WORKLOADS.setdefault(tuple(names.split()), create)


def pure(names: str, use: Callable[[str], Any]) -> None:
    fills(names)(lambda _: Workload(use))


def number_of(name: str) -> int:
    return zlib.crc32(name.encode()) % 100_000


def time_of(name: str, fraction: str = "") -> str:
    return (dt.datetime(2026, 1, 1) + dt.timedelta(seconds=number_of(name))).isoformat() + fraction + "Z"


def pod(name: str, **spec: Any) -> dict:
    container = {
        "name": "web",
        "image": name,
        "env": [{"name": f"V{index}", "value": name} for index in range(len(name))],
        "ports": [{"containerPort": 80}],
        "resources": {"requests": {"memory": f"{number_of(name)}k"}},
    }
    metadata = {"name": name, "namespace": name, "uid": name, "labels": {name: name}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container], **spec}}


def entry_of(obj: dict) -> Entry:
    return Entry(encode_stored(obj), 1)


def _create_pod(name: str):
    obj = pod(name)
    schemas().normalize(PODS, obj)
    defaults.apply_defaults(PODS, obj)
    managed_fields.on_update(PODS, None, obj, "test", NOW)
    return obj, validation.validate_create(PODS, obj), warnings_of(PODS, obj)


def _apply_deployment_twice(name: str):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod(name)["spec"]}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    applied = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": "a"},
        "spec": spec,
    }
    live = None
    for _ in range(2):
        live = managed_fields.apply(DEPLOYMENTS, live, copy_object(applied), "test", False, NOW)
        defaults.apply_defaults(DEPLOYMENTS, live)
    return live, validation.validate_create(DEPLOYMENTS, live)


def _normalize_times(name: str):
    lease = Resource("coordination.k8s.io", "v1", "leases", "Lease", True)
    obj = {"metadata": {"creationTimestamp": time_of(name)}, "spec": {"renewTime": time_of(name, ".000001")}}
    return schemas().normalize(lease, obj), obj


def _validate_rule(name: str):
    field = name.replace("-", "")
    rules = [{"rule": f"self.{field}.all(item, item > {len(name)})"}]
    numbers = {"type": "array", "maxItems": 10, "items": {"type": "integer"}}
    return cel_rules.validate_rules({"type": "object", "properties": {field: numbers}, cel_rules.KEY: rules}, "")


def _encode_protobuf(name: str):
    obj = pod(name)
    obj["metadata"]["creationTimestamp"] = time_of(name)
    return protobuf_encoding.envelope(orjson.dumps(obj))


def _unpack(name: str):
    return [packed.item for packed in pack([entry_of(pod(name, hostname="x" * 600))]).values()]


def _certificate(name: str):
    now = dt.datetime.now(dt.UTC)
    content = CertificateContent(name, dns_names=(f"{name}.example.com",), usages=(Usage.CLIENT,))
    return issue_key_pair(make_authority("ca", now=now), content, now=now).certificate_pem.decode()


def _der(pem: str) -> bytes:
    return ssl.PEM_cert_to_DER_cert(pem)


def _log_source(name: str) -> record.Source:
    return record.Source("c", "n", name, name, name, labels=((name, name),))


pure(
    "canonical_pod_specs created_pod_spec_fields valid_pod_specs pod_specs_without_warnings valid_labels "
    "valid_namespaces valid_amounts resource_amounts quantities",
    _create_pod,
)
pure(
    "well_typed_pod_specs applied_pod_spec_fields already_applied_pod_specs sorted_field_sets valid_template_specs",
    _apply_deployment_twice,
)
pure("canonical_times canonical_micro_times times", _normalize_times)
pure("canonical_quantities", lambda name: quantity.canonical(f"{number_of(name)}000m"))
pure("protobuf_pod_specs", lambda name: protobuf.decode_envelope(envelope(pod(name))))
pure("protobuf_messages protobuf_times", _encode_protobuf)
pure("cel_schema_types cel_engines cel_programs", _validate_rule)
pure(
    "cel_admission_environments",
    lambda name: admission.environment(variables=((name.replace("-", ""), "int"),), composed=True).variables,
)
pure("patterns pattern_matches", lambda name: [patterns.searcher(f"^{name}$")(text) for text in NAMES])
pure("json_paths", lambda name: paths.find(f".spec.{name}[*]", {"spec": {name: [name]}}))
pure("table_columns", lambda name: columns(Resource(name, "v1", name, "Kind", True)))
pure("accept_headers", lambda name: negotiate(f"text/{name},application/json"))
pure("stored_kinds label_sets", lambda name: (lambda e: (e.kind, e.labels))(entry_of({**pod(name), "kind": name})))
pure("unpacked_history", _unpack)
pure("certificate_names", lambda name: names_in(_certificate(name)))
pure("caller_certificates", lambda name: caller_of_certificate(_der(_certificate(name))))
pure("client_acls", lambda name: haproxy_access._clients(name, tuple(f"10.0.{n}.0/24" for n in range(len(name)))))
pure("user_lists", lambda name: haproxy_access.userlist_of(BasicAuth(name, ((name, "$6$salt$" + "a" * 86),))))
pure("log_times", lambda name: record._seconds(time_of(name)))
pure("log_fields", lambda name: record.described(_log_source(name)))
pure("gelf_fields", lambda name: record._gelf_fields(_log_source(name)))
pure("placement_names", lambda name: placement_name("apps", "Deployment", name))
pure("allowed_clusters", lambda name: repr(allowed_clusters._parse(name, f"{name}={name}").names))


@fills("own_writes")
def _own_writes(_):
    writes = OwnWrites()

    def use(name):
        obj = orjson.loads(value := bytes(memoryview(encode_stored(pod(name)))))
        return writes.begin(name.encode(), obj, value, value).at(1).item

    return Workload(use)


@fills("encryption_chains")
def _encryption(_):
    def chains(provider):
        resources = [{"resources": ["*.*"], "providers": [provider]}]
        config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}
        return encryption_config.load(orjson.dumps(config), "config.yaml")

    encryption = Encryption(chains({"identity": {}}))
    secretbox = {"secretbox": {"keys": [{"name": "a", "secret": "A" * 43 + "="}]}}
    return Workload(
        lambda name: encryption.encrypt(f"{name}/ships", b"k", b"{}")[:8], lambda: encryption.use(chains(secretbox))
    )


@fills("rbac_decisions rbac_namespaces")
def _rbac(_):
    head = {"apiVersion": "rbac.authorization.k8s.io/v1"}
    rule = {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}
    objects = FakeObjects({**head, "kind": "ClusterRole", "metadata": {"name": "read"}, "rules": [rule] * 5})
    for name in NAMES:
        subjects = [{"kind": "User", "name": user} for user in NAMES]
        binding = {"roleRef": {"kind": "ClusterRole", "name": "read"}, "subjects": subjects}
        objects.put({**head, "kind": "RoleBinding", "metadata": {"name": name, "namespace": name}, **binding})
    rbac = RbacAuthorizer(objects)
    return Workload(
        lambda name: rbac.decide(Attributes(UserInfo(name), "get", resource="pods", namespace=name, name=name * 9)),
        lambda: [objects.remove(ROLE_BINDINGS, name, name) for name in NAMES],
    )


@fills("node_references")
def _node_authorizer(_):
    objects = FakeObjects(*(pod(name, nodeName="n", imagePullSecrets=[{"name": name}]) for name in NAMES))
    authorizer, node = NodeAuthorizer(objects), UserInfo("system:node:n", ("system:nodes",))
    return Workload(
        lambda name: authorizer.authorize(Attributes(node, "get", resource="secrets", namespace=name, name=name)),
        lambda: [objects.remove(PODS, name, name) for name in NAMES],
    )


class Reviewer:
    """A webhook or API server that accepts every token and request until `refuse`, which also lets time pass."""

    def __init__(self) -> None:
        self.clock, self.accepts = Clock(), True

    def refuse(self) -> None:
        self.accepts = False
        self.clock.advance()

    def _status(self, spec: dict) -> dict:
        user = {"username": spec.get("token"), "groups": [f"group-{number}" for number in range(20)]}
        return {"status": {"authenticated": self.accepts, "allowed": self.accepts, "user": user}}

    async def post(self, body: bytes, *_: Any, **__: Any) -> dict:
        return self._status(orjson.loads(body)["spec"])

    async def create(self, _resource: Resource, review: dict) -> dict:
        return self._status(review["spec"])


@fills("webhook_decisions")
def _access_webhook(_):
    server = Reviewer()
    hook = AccessWebhook(server, AccessWebhookSettings(), clock=server.clock)
    return Workload(lambda name: hook.authorize(Attributes(UserInfo(name), "get", resource="pods")), server.refuse)


@fills("webhook_token_reviews webhook_token_users")
def _token_webhook(_):
    server = Reviewer()
    hook = TokenWebhook(server, version="v1", ttl=120, own_audiences=(), clock=server.clock)

    async def use(name):
        user = hook.cached_user(hashlib.sha256(name.encode()).digest())
        user = user or getattr(await hook.authenticate(name, ()), "user", None)
        return user and user.name

    return Workload(use, server.refuse)


@fills("delegated_reviews")
def _delegated_auth(_):
    server = Reviewer()
    auth = DelegatedAuth(server, clock=server.clock)

    async def use(name):
        return await auth.authenticate_token(name), await auth.authorize(Caller(name), Access("get", path=name))

    return Workload(use, server.refuse)


@fills("service_account_claims service_account_users")
def _service_account_tokens(_):
    accounts = [{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": n, "namespace": n}} for n in NAMES]
    objects, (private, public), tokens = FakeObjects(*accounts), make_service_account_key(temporary=True), {}
    issuer = TokenIssuer(private, "issuer", ("issuer",), objects)
    verifier = TokenVerifier(load_verification_keys(public), ("issuer",), objects)
    authenticator = Authenticator(objects, service_accounts=verifier, audiences=("issuer",))

    async def use(name):
        token = tokens[name] = (
            tokens.get(name) or (await issuer.create_token({"spec": {}}, name, name))["status"]["token"]
        )
        user = authenticator.cached_user(hashlib.sha256(token.encode()).digest(), None)
        with contextlib.suppress(TokenRejected):
            user = user or getattr(await authenticator.authenticate_token(token, ("issuer",)), "user", None)
        return user and user.name

    def rotate_keys():
        verifier.use_keys(load_verification_keys(make_service_account_key(temporary=True)[1]))
        authenticator.clear_token_cache()

    return Workload(use, rotate_keys)


@fills("stale_token_warnings")
def _stale_token_warnings(patch):
    clock, warned = Clock(), []
    patch.setattr(service_account_tokens.log, "warning", lambda *arguments: warned.append(arguments))
    verifier = TokenVerifier((), ("issuer",), FakeObjects(), clock=clock)

    def use(name):
        warned.clear()
        verifier._warn_stale(name, 1)
        return bool(warned)

    return Workload(use, clock.advance)


@fills("client_certificates")
def _client_certificates(_):
    now = dt.datetime.now(dt.UTC)
    authority = make_authority("ca", now=now)
    pairs = {
        name: issue_key_pair(authority, CertificateContent(name, usages=(Usage.CLIENT,)), now=now) for name in NAMES
    }
    authenticator = Authenticator(
        FakeObjects(), client_authorities=x509.load_pem_x509_certificates(authority.certificate_pem)
    )
    return Workload(
        lambda name: getattr(authenticator.cached_user(None, _der(pairs[name].certificate_pem.decode())), "name", None),
        lambda: authenticator.use_authorities((), None),
    )


@fills("admission_policies")
def _admission_policies(_):
    programs, version = Programs(), Clock(1)

    def use(name):
        spec = {
            "matchConstraints": {},
            "validations": [{"expression": f"object.size() > {version():.0f}", "message": name}],
        }
        policy = programs.of({"metadata": {"name": name, "uid": name, "resourceVersion": version()}, "spec": spec})
        return [(rule.expression.text, rule.message) for rule in policy.validations]

    return Workload(use, version.advance)


@fills("converted_objects")
def _conversion(patch):
    clock = Clock()
    patch.setattr(conversion, "monotonic", clock)

    async def post(_address, review, _seconds):
        objects = [{**obj, "apiVersion": "v2", "at": clock()} for obj in review["request"]["objects"]]
        response = {"uid": review["request"]["uid"], "result": {"status": "Success"}, "convertedObjects": objects}
        return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}

    webhook = {"clientConfig": {"url": "https://127.0.0.1:1"}, "conversionReviewVersions": ["v1"]}
    converter = conversion.Converter(SimpleNamespace(post=post), {"webhook": webhook})

    async def use(name):
        return [entry.item for entry in await converter.entries([entry_of(pod(name))], "v2")]

    return Workload(use, clock.advance)


@fills("webhook_tls_contexts")
def _webhook_tls_contexts(_):
    client, now = WebhookClient(ServiceResolver(FakeObjects())), dt.datetime.now(dt.UTC)
    bundles = {name: make_authority(name, now=now).certificate_pem for name in NAMES}
    return Workload(lambda name: [ca["subject"] for ca in client._context(bundles[name]).get_ca_certs()])


@fills("event_rate_buckets")
def _event_rate_limit(_):
    clock = Clock()
    limit = Limit("Namespace", 1, 1, 4096, clock)
    return Workload(lambda name: limit.check(SimpleNamespace(namespace=name * 1000)) is None, clock.advance)


@fills("event_buckets similar_events sent_events")
def _event_correlation(_):
    clock = Clock()
    correlator = Correlator(clock)

    def use(name):
        about = {"involvedObject": {"name": name}, "source": {"component": "test"}, "metadata": {"name": name}}
        events = [
            {**about, "type": "Warning", "reason": "", "message": name * n, "firstTimestamp": NOW} for n in range(30)
        ]
        return sum(correlator.correlate(event) is not None for event in events)

    return Workload(use, clock.advance)


@fills("webhook_metrics")
def _webhook_metrics(_):
    calls = WebhookMetrics()

    def use(name):
        calls.called(name, "admit", "CREATE", 0.1, 200, rejected=False)
        return calls.lines()

    return Workload(use)


@fills("metric_series")
def _metric_series(patch):
    patch.setattr(metrics, "_METRICS", [])
    histogram = metrics.Histogram("seconds", "", ("name",))
    return Workload(lambda name: histogram.observe(1, name) or histogram.samples())


@fills("address_holder_heartbeats")
def _address_holders(_):
    clock, heartbeats, renewed = Clock(), Heartbeats(), Clock()

    def use(name):
        clock.advance()
        return heartbeats.is_alive(name, str(renewed()), clock())

    return Workload(use, renewed.advance)


@fills("exited_worker_metrics")
def _exited_workers(_):
    total = MetricsSum()

    def use(name):
        total.add(0)
        total.record(0, f'# TYPE requests counter\nrequests{{resource="{name}"}} 1\n')
        total.remove(0)
        return total.lines()

    return Workload(use)


@fills("pod_shapes pod_templates equivalence_classes affinity_terms requested_amounts unused_topology_keys")
def _scheduling(_):
    state = ClusterState()
    cycle = Cycle(state, rng=random.Random(1))

    def add_node(name, **labels):
        allocatable = {"cpu": "1", "memory": "1Ti", "pods": "10"}
        state.set_node(
            {"metadata": {"name": name, "labels": labels}, "spec": {}, "status": {"allocatable": allocatable}}
        )

    def use(name):
        term = {"topologyKey": name, "labelSelector": {"matchLabels": {name: name}}}
        affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        return cycle.choose(PodInfo.of(pod(name, affinity=affinity))), dict(state.domains(name))

    def replace_node():
        state.remove_node("first")
        add_node("second", **dict.fromkeys(NAMES, "a"))

    add_node("first")
    return Workload(use, replace_node)


@fills("device_selector_results")
def _device_selectors(_):
    resources, spec = DynamicResources(lambda _: None, lambda _: None, list), {"attributes": {"fast": {"bool": True}}}

    def change():
        spec["attributes"]["fast"]["bool"] = False
        resources.slices_changed()

    selector = "device.attributes['a.example.com'].fast"
    return Workload(
        lambda name: resources._matches_selector(selector, Device(DeviceId("a.example.com", "p", name), spec, {})),
        change,
    )


def _garbage_collector() -> GarbageCollector:
    return GarbageCollector(SimpleNamespace(client=None, informers=None, events=lambda _: None))


@fills("former_owner_kinds")
def _former_owner_kinds(_):
    collector, served = _garbage_collector(), []

    async def use(name):
        resource = await collector._find_owner_resource(OwnerRef(f"{name}/v1", "Ship", name, name))
        collector._update_kinds([*served, Resource(name, "v1", "ships", "Ship", True)], (), ())
        collector._update_kinds(served, (), ())
        assert len(collector._kinds) == len(served)
        return resource

    def serve_another_version():
        served.extend(Resource(name, "v2", "ships", "Ship", True) for name in NAMES)
        collector._update_kinds(served, (), ())

    return Workload(use, serve_another_version)


@fills("absent_owners")
def _absent_owners(_):
    collector = _garbage_collector()

    def use(name):
        owner = OwnerRef("v1", "Pod", name, name)
        known = (owner, name) in collector._absent
        collector._note_absent(owner, name)
        return known

    return Workload(use)


@fills("finished_deletions")
def _finished_deletions(_):
    pruner = Pruner(None, None, str)

    def use(name):
        ref = Ref("", "Pod", name, name)
        known = (ref, name) in pruner._gone
        pruner._remember(ref, PendingDeletion(name))
        return known

    return Workload(use)


def _service(name: str, address: str) -> dict:
    return {"metadata": {"name": name, "namespace": "a"}, "spec": {"clusterIP": address, "clusterIPs": [address]}}


@fills("dns_answers")
def _cluster_zone(_):
    zone = Zone("cluster.local", IPv4Address("10.96.0.10").packed, ["10.96.0.0/16"])
    zone.synced = True

    def use(name):
        question = encode_name(f"{name}.a.svc.cluster.local")
        return zone.answer(question, Type.A, question).bodies

    def add_services():
        for name in NAMES:
            zone.put(Key("a", name), service_records(_service(name, "10.96.0.20"), [], "cluster.local"))

    return Workload(use, add_services)


@fills("federation_dns_answers")
def _federation_zone(_):
    zone = FederationZone("example.com", {"ns.example.com": ["192.0.2.53"]})
    zone.synced = True

    def use(name):
        question = encode_name(f"{name}.example.com")
        return (zone.compiled(question) or zone.answer(question, Type.A, question)).rcode

    records = [RecordSet(f"{name}.example.com", "A", 5, (Target("192.0.2.1"),)) for name in NAMES]
    return Workload(use, lambda: zone.put(Key("a", "web"), records))


@fills("bucket_addresses")
def _bucket_addresses(patch):
    server = SimpleNamespace(address="192.0.2.1")

    async def resolve(_resolver, host, port, family):
        return [{"hostname": host, "host": server.address, "port": port, "family": family}]

    async def use(name):
        return await bucket._Resolver().resolve(name)

    patch.setattr(bucket.aiohttp.ThreadedResolver, "resolve", resolve)
    return Workload(use, lambda: setattr(server, "address", "192.0.2.2"))


@fills("bucket_tls_contexts")
def _bucket_tls_contexts(_):
    bundles = {name: make_authority(name, now=dt.datetime.now(dt.UTC)).certificate_pem.decode() for name in NAMES}

    async def use(name):
        return [ca["subject"] for ca in (await bucket._tls_context(bundles[name])).get_ca_certs()]

    return Workload(use)


@fills("dns_forwarded")
def _forwarder(patch):
    clock = Clock()

    async def exchange(_resolver, key):
        return forwarding.Reply(0, b"\0\1\0\0", key * 20 + repr(clock()).encode(), (), 30, False)

    patch.setattr(forwarding, "monotonic", clock)
    patch.setattr(forwarding, "_exchange", exchange)
    forwarder = forwarding.Forwarder([("127.0.0.1", 1)])
    return Workload(lambda name: forwarder.resolve(name.encode()), clock.advance)


def _address(name: str) -> str:
    return f"10.0.{len(name)}.1"


@fills("dns_clients")
def _dns_clients(patch):
    clock = Clock(0)
    patch.setattr(access, "monotonic", clock)
    patch.setattr(access, "is_own_address", lambda _: clock() > 0)
    clients = access.Access([])
    return Workload(lambda name: clients.may_recurse(_address(name)), clock.advance)


@fills("dns_client_networks")
def _dns_client_networks(_):
    limit = RateLimit(1, Clock())
    return Workload(lambda name: limit.admits(_address(name)))


@fills("cached_reads")
def _cached_reads(patch):
    server, client = SimpleNamespace(node="a"), CachedReads(ClientConfig(servers=("http://127.0.0.1",)), [PODS])

    async def request(_method, path, **_):
        return orjson.dumps(pod(path, nodeName=server.node))

    def change():
        server.node = "b"
        for subject, _ in client._responses.entries():
            client._forget(*subject)

    patch.setattr(client, "request", request)
    patch.setattr(client, "_follow", lambda _: True)
    return Workload(lambda name: client.get(PODS, str(number_of(name)), namespace="shop"), change)


@fills("restic_caches")
def _restic_caches(_):
    archives, repository = new_archives(), Repository(Bucket("http://127.0.0.1/backups", {}), "a")

    async def use(name):
        received = []

        async def shell(*_, data=b""):
            received.append(len(data))
            return name.encode() * 100

        cache, restic = ResticCache(archives, name), SimpleNamespace(repository=repository, shell=shell)
        await cache.copy_to([restic])
        await cache.copy_from(restic)
        return received

    return Workload(use)


@fills("supported_fields")
def _field_support(_):
    member = SimpleNamespace(applies=True, version="1.36")

    async def apply(_resource, obj, dry_run):
        return obj if member.version == "1.36" else {**obj, "spec": {"containers": obj["spec"]["containers"]}}

    member.apply, support = apply, FieldSupport(member)
    return Workload(
        lambda name: support.unsupported(PODS, pod(name, hostnameOverride=name), member.version),
        lambda: setattr(member, "version", "1.30"),
    )


SERVER_CACHES = {
    "admission_plugins", "ages", "current_time", "equivalent_resources", "flows", "lists", "lists_requested_once",
    "oidc_tokens", "read_routes", "request_headers", "request_metrics", "route_access", "write_routes", "write_timers",
}  # fmt: skip
"""The caches that tests/integration/apiserver/test_caches.py fills and invalidates in a running API server."""
