"""Assembles the apiserver's components, starts them in order and shuts them down gracefully."""

import asyncio
import contextlib
import logging
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from aiohttp import web

from cluster.api.resources import NODES, PODS, Resource, by_path
from cluster.apiserver import security, serving_certificate
from cluster.apiserver.admission import configuration as admission_configuration
from cluster.apiserver.admission.chain import build_admission
from cluster.apiserver.admission.kept_deletions import KeptDeletions, KeptDeletionSettings
from cluster.apiserver.admission.plugin import PluginContext
from cluster.apiserver.admission.pod_ancestors import PodAncestors
from cluster.apiserver.admission.policies.plugins import MutatingAdmissionPolicy, ValidatingAdmissionPolicy
from cluster.apiserver.admission.policies.served_kinds import ServedKinds
from cluster.apiserver.admission.policies.static_manifests import StaticManifests
from cluster.apiserver.admission.webhooks import Webhooks
from cluster.apiserver.aggregation.aggregator import Aggregator
from cluster.apiserver.aggregation.registration import Registration
from cluster.apiserver.background import post_start_hooks
from cluster.apiserver.background.encryption_at_rest import EncryptionAtRest
from cluster.apiserver.background.tasks import BackgroundTasks
from cluster.apiserver.configuration.file_reload import FileChanges
from cluster.apiserver.custom_resources.serving import CustomResources
from cluster.apiserver.custom_resources.strategy import DefinitionStrategy
from cluster.apiserver.fast_path.connection import HEAD_LIMIT, Connection, Listener
from cluster.apiserver.fast_path.reads import FastReads
from cluster.apiserver.fast_path.writes import FastWrites
from cluster.apiserver.flags.options import Options
from cluster.apiserver.flow_control.controller import FlowControl
from cluster.apiserver.in_flight import InFlight
from cluster.apiserver.limits.share import Share
from cluster.apiserver.monitoring.connection import Prometheus
from cluster.apiserver.monitoring.control_plane import ControlPlaneMetrics
from cluster.apiserver.monitoring.custom_metrics import CustomMetricsApi
from cluster.apiserver.monitoring.pages import PrometheusPages
from cluster.apiserver.monitoring.targets import NODES_PATH, PODS_PATH, SCRAPE_ANNOTATION, node_targets, pod_targets
from cluster.apiserver.non_resource import health
from cluster.apiserver.non_resource.debug_pages import DebugPages
from cluster.apiserver.non_resource.health_checks import own_checks
from cluster.apiserver.non_resource.metrics import RequestMetrics
from cluster.apiserver.non_resource.routes import NonResourceHandler
from cluster.apiserver.profile import CLUSTER, Pages, Profile
from cluster.apiserver.reads.list import Lister
from cluster.apiserver.reads.projected import Projector
from cluster.apiserver.reads.watch import Watcher, WatchStream
from cluster.apiserver.registry.allocation import Allocator
from cluster.apiserver.registry.generic import Writer
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.registry.service_ranges import SERVICE_CIDRS
from cluster.apiserver.registry.services import ServiceStrategy
from cluster.apiserver.registry.strategies import OWN_STRATEGIES, strategy_for
from cluster.apiserver.registry.strategy import MakeStrategy, Strategy
from cluster.apiserver.request_handler import RequestHandler
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route
from cluster.apiserver.subresources.dispatch import Subresources
from cluster.apiserver.subresources.kubelet_proxy import KubeletProxy
from cluster.apiserver.unstored_resources import ReviewServer
from cluster.apiserver.verbs import Verbs
from cluster.apiserver.webhooks.service_resolver import ServiceResolver
from cluster.apiserver.worker_processes.policy_writes import PolicyStore
from cluster.apiserver.worker_processes.roles import Role, SingleProcess, WorkerProcess
from cluster.apiserver.worker_processes.worker import Assignment, Worker
from cluster.machinery.decode import BODY_LIMIT
from cluster.process import systemd
from cluster.process.serving_tls import RenewedContext
from cluster.store.cacher import Cacher
from cluster.store.object_store import ObjectStore
from cluster.store.opening import open_backend, read_servers_file

if TYPE_CHECKING:
    from cluster.apiserver.audit.recorder import Recorder
    from cluster.apiserver.webhooks.client import WebhookClient

log = logging.getLogger(__name__)

Handle = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

DRAIN_SECONDS = 1.0
"""
Seconds that streams get to finish at shutdown, and then again after they are cancelled.

Ordinary requests are drained first, for up to the request timeout. Watches and idle connections are closed immediately,
and their clients reconnect to another server.
"""
MAX_HEADERS = 8192
"""The maximum number of header lines. A front proxy sends one for each of the user's groups."""


class Apiserver:
    """
    An apiserver instance. `async with Apiserver(options).run()` starts it and enters the block once it is serving.
    """

    def __init__(self, options: Options, profile: Profile = CLUSTER, role: Role | None = None) -> None:
        """By default, this process is the whole server."""
        self.role = role = role or SingleProcess(options)
        self.options = options
        self.profile = profile
        self.files = FileChanges(_files(options))
        self.backend = open_backend(
            options.etcd_servers,
            ca_file=options.etcd_cafile,
            cert_file=options.etcd_certfile,
            key_file=options.etcd_keyfile,
        )
        self.encryption = EncryptionAtRest(options)
        encryption = self.encryption.encryption
        self.cache = Cacher(self.backend, encryption=encryption)
        self.store = PolicyStore(self.backend, encryption, self.cache, role)
        self.registry = Registry(self.store, self.cache, Writer(self.store), event_ttl=int(options.event_ttl))
        allocator = None if profile.only_stores else _allocator(options, self.store, self.registry)
        self.registry.add_built_in(_strategies(profile, allocator))
        self.security = security.build(options, self.registry, profile)
        authorizer = self.security.authorizer
        self.services = ServiceResolver(self.registry, to_endpoints=options.enable_aggregator_routing)
        self.webhooks: WebhookClient | None = None
        configurations = {
            **profile.admission_defaults,
            **admission_configuration.load(options.access.default_admission_config),
            **admission_configuration.load(options.access.admission_config),
        }
        static = StaticManifests(configurations, self.files)
        plugin_context = PluginContext(static.added_to(self.registry), self.registry, authorizer)
        extensions = profile.extensions(self.registry)
        webhook_context = PluginContext(static.added_to(extensions), self.registry, authorizer)
        self.hooks = Webhooks(webhook_context, self._webhook_client, self.registry)
        kinds = ServedKinds(self.registry)
        enabled, more_plugins = set(options.enable_admission_plugins), profile.plugins
        for name, plugin in role.replaced_plugins().items():
            if name in enabled - set(options.disable_admission_plugins):
                enabled, more_plugins = enabled - {name}, (*more_plugins, plugin)
        admission = build_admission(
            enabled,
            {*options.disable_admission_plugins, *profile.plugins_off},
            self.registry,
            self.registry,
            authorizer=authorizer,
            extra=[
                MutatingAdmissionPolicy(plugin_context, kinds, static.plugins),
                ValidatingAdmissionPolicy(plugin_context, kinds, static.plugins),
                *self.hooks.plugins,
                PodAncestors(plugin_context, kinds),
                *(() if profile.only_stores else (KeptDeletionSettings(plugin_context), KeptDeletions(plugin_context))),
            ],
            more=more_plugins,
            configurations=configurations,
            protected_namespaces=profile.namespaces,
            gates=options.feature_gates,
        )
        self.writer = Writer(self.store, admission)
        self.custom = CustomResources(
            self.registry,
            self.cache,
            self.writer,
            self._webhook_client,
            profile.served_definitions,
            profile.resources,
            profile.viewed,
            profile.groups,
        )
        self.aggregator = Aggregator(self.registry, options, self.services, extensions)
        self.lister = Lister(self.cache, self.store)
        self.watcher = Watcher(self.cache, self.lister, _converting_stream, role.share)
        self.verbs = Verbs(self.writer, self.lister, self.watcher, Projector(self.cache, self.lister), authorizer)
        self.kubelets = KubeletProxy(options, self.registry)
        self.prometheus = Prometheus(options.prometheus_url, options) if options.prometheus_url else None
        self.views = profile.views(self.registry, authorizer, self.kubelets, self.verbs) if profile.views else None
        share = role.share
        seats = share.of(options.max_requests_inflight + options.max_mutating_requests_inflight)
        flow_control = FlowControl(self.registry, seats) if options.enable_priority_and_fairness else None
        self.in_flight = InFlight(
            RequestMetrics(self.aggregator.gauges, self._served_resource),
            share.of(options.max_requests_inflight),
            share.of(options.max_mutating_requests_inflight),
            flow_control,
        )
        self.audit = _recorder(options, self.in_flight, share)
        if flow_control is not None:
            self.in_flight.metrics.lines.append(flow_control.render)
        self.background = BackgroundTasks(
            options=options,
            profile=profile,
            backend=self.backend,
            store=self.store,
            cache=self.cache,
            registry=self.registry,
            writer=self.writer,
            allocator=allocator,
            custom=self.custom,
            aggregator=self.aggregator,
            registration=Registration(self.registry, profile.definitions),
            lister=self.lister,
            flow_control=flow_control,
            audit=self.audit,
            files=self.files,
            views=self.views,
            first=share.index == 0,
            metrics=self.in_flight.metrics,
        )
        self.serving = serving_certificate.serving_files(options, post_start_hooks.service_address(options))

    def _prometheus_pages(self) -> PrometheusPages | None:
        targets = {
            NODES_PATH: lambda: node_targets(self.registry.list(NODES), self.kubelets.address_of),
            PODS_PATH: lambda: pod_targets(self.registry.list(PODS, containing=SCRAPE_ANNOTATION.encode())),
        }
        return PrometheusPages(self.prometheus, targets) if self.prometheus is not None else None

    def _custom_metrics_api(self) -> CustomMetricsApi | None:
        pods = partial(self.registry.list, PODS)
        return CustomMetricsApi(self.prometheus, pods) if self.prometheus is not None else None

    def _webhook_client(self) -> "WebhookClient":
        """Return the client shared by all webhooks, creating it on first use."""
        if self.webhooks is None:
            from cluster.apiserver.webhooks.client import WebhookClient

            self.webhooks = WebhookClient(self.services)
        return self.webhooks

    @property
    def port(self) -> int:
        """The port in use, which differs from the option if that is 0."""
        return self.role.port

    @property
    def advertised(self) -> str:
        return f"{post_start_hooks.advertise_address(self.options)}:{self.port or self.options.secure_port}"

    def _handler(self) -> RequestHandler:
        metrics = self.in_flight.metrics
        metrics.others.append(self.hooks.lines)
        metrics.others.append(self.encryption.lines)
        metrics.others.append(self.background.registration.queue.lines)
        if self.audit is not None:
            metrics.counters = self.audit.counters
        client = self.options.kubelet_client_certificate, self.options.kubelet_client_key
        authority = self.options.kubelet_certificate_authority
        self.files.on_change("the kubelet client certificate", [*client, authority], self.kubelets.reload_certificate)
        proxy = self.options.proxy_client_cert_file, self.options.proxy_client_key_file
        self.files.on_change("the front proxy's client certificate", proxy, self.aggregator.reload_certificate)
        if self.prometheus is not None:
            self.files.on_change(
                "the certificates for Prometheus", [authority, *proxy], self.prometheus.reload_certificate
            )
        checks = health.Health(own_checks(self.cache, self.role.started, lambda: self.in_flight.draining))
        tokens, prometheus = self.security.token_pages, self._prometheus_pages()
        more: list[Pages] = [self.views.pages] if self.views is not None and self.views.pages is not None else []
        more.append(DebugPages(dict(self.options.flags)))
        if all(client) and authority:
            more.append(ControlPlaneMetrics(self.kubelets.context))
        pages = NonResourceHandler(
            checks, metrics, tokens, self.advertised, self.custom, self.aggregator, prometheus, more
        )
        self.role.adapt(pages, self.views, self.cache.catch_up)
        return RequestHandler(
            registry=self.registry,
            verbs=self.verbs,
            subresources=Subresources(self.registry, self.security.issuer, self.kubelets),
            authenticate=self._authenticate,
            authorizer=self.security.authorizer,
            pages=pages,
            reviews=ReviewServer(self.security.reviews, self.backend, self._custom_metrics_api()),
            aggregator=self.aggregator,
            in_flight=self.in_flight,
            request_timeout=self.options.request_timeout,
            constrained_impersonation=self.options.feature_gates.constrained_impersonation,
            audit=self.audit,
            views=self.views,
            viewed=self.profile.viewed,
            connected=self.profile.connected,
            public=self.profile.public(self.options) if self.profile.public else None,
        )

    async def _authenticate(self, request: web.BaseRequest) -> UserInfo:
        user = await self.security.authenticate(request)
        if isinstance(request.protocol, Connection):
            request.protocol.authenticated(user)
        return user

    def _served_resource(self, group: str, version: str, plural: str) -> Resource | None:
        kind = self.registry.find(group, version, plural)
        return by_path(group, version, plural) if kind is None else kind.resource

    def _is_remote(self, route: Route) -> bool:
        """Return whether another server, rather than the watch cache, has the requested resource."""
        if self.aggregator.remote and self.aggregator.find(route) is not None:
            return True
        return (route.group, route.resource) in self.profile.viewed

    @contextlib.asynccontextmanager
    async def run(self) -> AsyncIterator[None]:
        """Serve requests while the block runs."""
        certificate, key = self.serving
        context = serving_certificate.serving_context(self.options, certificate, key)
        handler = self._handler()
        self._watch_files(context)
        handle: Handle = handler.handle
        request_factory = _request
        auditing = None
        if self.audit is not None:
            from cluster.apiserver.fast_path.auditing import Auditing  # imported lazily to keep startup fast

            handle, request_factory = partial(self.audit.handle, handle), self.audit.request_factory
            auditing = Auditing(self.audit)
        reads = FastReads(
            self.registry,
            self.cache,
            self.lister,
            self.security.authenticator,
            self.security.authorizer,
            self.in_flight,
            self._is_remote,
            auditing,
        )
        writes = FastWrites(
            self.registry,
            self.verbs,
            self.security.authenticator,
            self.security.authorizer,
            self.in_flight,
            self._is_remote,
            self.options.request_timeout,
            handler.subresources.serve,
            auditing,
        )
        server = Listener(
            handle,
            reads,
            writes,
            self.role.share,
            request_factory=request_factory,
            access_log=None,
            handler_cancellation=True,
            keepalive_timeout=120.0,
            lingering_time=2.0,
            tcp_keepalive=True,
            max_line_size=HEAD_LIMIT,
            max_field_size=HEAD_LIMIT,
            max_headers=MAX_HEADERS,
            auto_decompress=False,  # upstream does not decompress request bodies either
        )
        listener = self.role.listen(server, context)
        try:
            async with asyncio.TaskGroup() as tasks:
                jobs = self.background.jobs(self.port)
                running = {name: tasks.create_task(job, name=name) for name, job in jobs.items()}
                try:
                    await self.role.open(running["boot"])
                    await self._until_booted(running["boot"])
                    self.role.report_booted()
                    yield
                finally:
                    self.in_flight.draining = True
                    running["endpoints"].cancel()
                    if self.role.server_stops():  # otherwise only this worker has failed
                        await self.background.leave(self.port)
                        await asyncio.sleep(self.options.shutdown_delay_duration)
                    listener.close()
                    await self.watcher.end_all()
                    self.in_flight.keeps_leaders = False
                    # Close idle connections, which would otherwise be drained like running requests.
                    server.pre_shutdown()
                    if self.views is not None:
                        await self.views.close()
                    if not await self.in_flight.drained(self.options.request_timeout):
                        log.warning("shutting down with requests still in flight")
                    await server.shutdown(DRAIN_SECONDS)
                    await listener.disconnect()
                    for task in running.values():
                        task.cancel()
        finally:
            if self.webhooks is not None:
                await self.webhooks.close()
            if self.prometheus is not None:
                await self.prometheus.close()
            await self.kubelets.close()
            await self.security.close()
            if self.audit is not None:
                await self.audit.close()
            await self.backend.close()

    def _watch_files(self, context: RenewedContext) -> None:
        """Register the files to reload when they change, except for those of the kubelet proxy."""
        certificate, key = self.serving
        options = self.options

        def renew() -> None:
            context.renew()
            self.background.authorities_changed.set()

        authorities = [options.client_ca_file, options.requestheader_client_ca_file]
        self.files.on_change("the serving certificate or its client CAs", [certificate, key, *authorities], renew)
        self.security.watch_files(self.files)
        self.encryption.watch_file(self.files)
        self.files.on_change(
            "the etcd client certificate",
            [options.etcd_cafile, options.etcd_certfile, options.etcd_keyfile],
            self.background.etcd_files_changed.set,
        )
        self.files.on_change(
            "the list of etcd members",
            [options.etcd_servers_file],
            lambda: self.backend.use_endpoints(read_servers_file(options.etcd_servers_file)),
        )

    async def _until_booted(self, boot: asyncio.Task[None]) -> None:
        waiting = asyncio.create_task(self.background.booted.wait())
        await asyncio.wait({waiting, boot}, return_when=asyncio.FIRST_COMPLETED)
        if not self.background.booted.is_set():
            waiting.cancel()
            await boot


def _files(options: Options) -> list[str]:
    """Return all files that are watched for changes."""
    return [
        options.tls_cert_file, options.tls_private_key_file, options.token_auth_file,
        options.client_ca_file, options.requestheader_client_ca_file,
        options.etcd_servers_file, options.etcd_cafile, options.etcd_certfile, options.etcd_keyfile,
        options.encryption_provider_config,
        options.kubelet_client_certificate, options.kubelet_client_key, options.kubelet_certificate_authority,
        options.proxy_client_cert_file, options.proxy_client_key_file,
        *options.service_account_key_file, options.service_account_signing_key_file,
        options.access.authentication_config, options.access.authorization_config,
    ]  # fmt: skip


def _allocator(options: Options, store: ObjectStore, registry: Registry) -> Allocator:
    return Allocator(
        store,
        registry.create,
        registry.delete,
        options.service_cluster_ip_range,
        options.service_node_port_range,
        lambda: registry.list(SERVICE_CIDRS),
    )


def _strategies(profile: Profile, allocator: Allocator | None) -> MakeStrategy:
    """Return the strategy factory: the defaults with the profile's overrides. The profile's API groups are reserved."""
    factories: dict[str, MakeStrategy] = {
        **OWN_STRATEGIES,
        "services": partial(ServiceStrategy, allocator=allocator),
        "customresourcedefinitions.apiextensions.k8s.io": partial(DefinitionStrategy, reserved=profile.groups),
    }

    def strategy(resource: Resource) -> Strategy:
        other = profile.strategies.get(resource.qualified)
        return other(resource) if other is not None else strategy_for(resource, factories)

    return strategy


def _recorder(options: Options, in_flight: InFlight, share: Share) -> "Recorder | None":
    """Return the audit recorder, or None if audit logging is not configured."""
    if not options.audit.policy_file and not options.audit.log.path and not options.audit.webhook_config_file:
        return None
    from cluster.apiserver.audit import recorder  # imported lazily to keep startup fast

    return recorder.build(options.audit, in_flight.delay_drain, share)


def _converting_stream(*stream: Any) -> WatchStream:
    from cluster.apiserver.custom_resources.watching import ConvertingStream  # few CRDs use conversion webhooks

    return ConvertingStream(*stream)


def _request(message: Any, payload: Any, protocol: Any, writer: Any, task: Any) -> web.BaseRequest:
    loop = asyncio.get_running_loop()
    return web.BaseRequest(message, payload, protocol, writer, task, loop, client_max_size=BODY_LIMIT + 1)


async def serve(options: Options, profile: Profile = CLUSTER) -> None:
    """Serve until SIGTERM or SIGINT."""
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    async with Apiserver(options, profile).run():
        systemd.notify_ready()
        await stop.wait()
        systemd.notify_stopping()


async def serve_as_worker(options: Options, assignment: Assignment) -> None:
    """Serve the connections that the supervisor passes, until it shuts down."""
    worker = Worker(assignment)
    await worker.connect()
    async with Apiserver(options, CLUSTER, WorkerProcess(worker)).run():
        await worker.stop.wait()
