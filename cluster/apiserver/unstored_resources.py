"""Virtual resources that are served but never stored: reviews, component statuses and Prometheus-backed metrics."""

from aiohttp import web

from cluster.api import printers, resources
from cluster.apiserver import responses, rules, write_options
from cluster.apiserver.call import manager_of, read_object
from cluster.apiserver.limits import threads
from cluster.apiserver.monitoring.custom_metrics import CustomMetricsApi
from cluster.apiserver.negotiation import TABLE, negotiate
from cluster.apiserver.registry.generic import now_text
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.reviews import REVIEWS, Reviews
from cluster.apiserver.router import Route
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import method_not_allowed, not_found
from cluster.store.backend import Backend, StoreError

_UNTRACKED = frozenset({"selfsubjectreviews", "selfsubjectrulesreviews"})


class ReviewServer:
    def __init__(self, reviews: Reviews, etcd: Backend, metrics: CustomMetricsApi | None = None) -> None:
        self._metrics = metrics
        self._reviews = reviews
        self._etcd = etcd

    async def serve(self, request: web.BaseRequest, route: Route, user: UserInfo) -> web.StreamResponse | None:
        """Serve a virtual resource, or return None for any other resource."""
        if self._metrics is not None and (measured := await self._metrics.serve(route)) is not None:
            return measured
        resource = resources.by_path(route.group, route.version, route.resource)
        if resource is None:
            return None
        if resource.plural == "componentstatuses":
            return await self._component_statuses(route, resource, request.headers.get("Accept", ""))
        if (route.group, route.resource) not in REVIEWS or route.name:
            return None
        if route.verb != "create":
            raise method_not_allowed()
        negotiate(request.headers.get("Accept", ""), transforms=False)
        write_options.check_write(route, "CreateOptions")
        obj = await read_object(request, user, resource.kind)
        large = threads.is_large(await request.read())
        await threads.run_if(large, user, rules.normalize, resource, obj)
        if resource.plural not in _UNTRACKED:
            manager = manager_of(request.headers.get("User-Agent", ""))
            await threads.run_if(large, user, rules.managed_fields.on_update, resource, None, obj, manager, now_text())
        response = await self._reviews.handle_review(resource, obj, user, route.namespace)
        return responses.json(response, 201)

    async def _component_statuses(self, route: Route, resource: resources.Resource, accept: str) -> web.Response:
        view = negotiate(accept)
        try:
            await self._etcd.status()
            healthy, message = True, "ok"
        except StoreError as error:
            healthy, message = False, str(error)
        condition = {"type": "Healthy", "status": "True" if healthy else "False", "message": message}
        if not healthy:
            condition["error"] = message
        item: Object = {"metadata": {"name": "etcd-0"}, "conditions": [condition]}
        if route.name not in ("", "etcd-0"):
            raise not_found("", "componentstatus", route.name)
        answer: Object = {"kind": "ComponentStatus", "apiVersion": "v1", **item}
        if view.shape == TABLE:
            version = f"meta.k8s.io/{view.version}"
            shown = {"kind": "PartialObjectMetadata", "apiVersion": version, "metadata": item["metadata"]}
            rows = [{"cells": printers.cells(resource, item, utc_now()), "object": shown}]
            head = {"kind": "Table", "apiVersion": version, "metadata": {}}
            answer = {**head, "columnDefinitions": printers.columns(resource), "rows": rows}
        elif not route.name:
            answer = {"kind": "ComponentStatusList", "apiVersion": "v1", "metadata": {}, "items": [item]}
        response = responses.json(answer)
        responses.add_warnings(response, ["v1 ComponentStatus is deprecated in v1.19+"])
        return response
