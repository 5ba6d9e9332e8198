"""One round of churn: a tenant appears, uses the API under names that never repeat, and is deleted."""

import json
import uuid
from typing import Any

import aiohttp
from yarl import URL

from tests.integration.control_plane_processes import TOKEN
from tests.waiting import until

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
SLOW = 300
"""Seconds to wait for the controllers."""


class Tenant:
    def __init__(self, session: aiohttp.ClientSession, url: str, number: int) -> None:
        self._session, self._url, self._number = session, url, number
        self.name = f"t{uuid.uuid4().hex}"
        self._core = f"/api/v1/namespaces/{self.name}"
        self._group = f"{self.name}.example.com"
        self.requests = 0

    async def _call(self, method: str, path: str, body: Any = None, token: str = TOKEN, **headers: str) -> Any:
        self.requests += 1
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json", **headers}
        data = None if body is None else json.dumps(body)
        async with self._session.request(
            method, URL(self._url + path, encoded=True), data=data, headers=headers
        ) as got:
            return got.status, await got.text()

    async def _expect(self, status: int, *request: Any, **options: str) -> str:
        got, text = await self._call(*request, **options)
        assert got == status, (request[:2], text[:1000])
        return text

    async def _create(self, path: str, **fields: Any) -> Any:
        metadata = {"name": self.name, "labels": {self.name: self.name}}
        return json.loads(await self._expect(201, "POST", path, {"metadata": metadata, **fields}))

    async def work(self) -> None:
        await self._create("/api/v1/namespaces")
        token = await self._grant_access()
        await self._run_workloads()
        await self._use_a_custom_resource()
        for _ in range(10):
            await self._read_and_write(token)
            await self._be_refused(token)
        await self._watch(token)
        await until(self._pods_run, "the tenant's Pods", SLOW)
        for path in (f"{CRDS}/ships.{self._group}", f"{RBAC}/clusterroles/{self.name}", self._core):
            await self._expect(200, "DELETE", path)

    async def is_gone(self) -> bool:
        return (await self._call("GET", self._core))[0] == 404

    async def _grant_access(self) -> str:
        await self._create(f"{self._core}/serviceaccounts")
        await self._create(f"{RBAC}/clusterroles", rules=[{"apiGroups": [""], "resources": ["*"], "verbs": ["*"]}])
        await self._create(
            f"{RBAC}/namespaces/{self.name}/rolebindings",
            roleRef={"kind": "ClusterRole", "name": self.name},
            subjects=[{"kind": "ServiceAccount", "name": self.name}],
        )
        return (await self._create(f"{self._core}/serviceaccounts/{self.name}/token", spec={}))["status"]["token"]

    def _template(self, role: str, **spec: Any) -> Any:
        container = {
            "name": self.name,
            "image": f"{self.name}:{role}",
            "env": [{"name": f"V{index}", "value": uuid.uuid4().hex} for index in range(10)],
            "resources": {"requests": {"memory": str(1_000_000 + self._number)}},
        }
        spec = {"serviceAccountName": self.name, "terminationGracePeriodSeconds": 0, "containers": [container], **spec}
        return {"metadata": {"labels": {self.name: role}}, "spec": spec}

    async def _run_workloads(self) -> None:
        selector = {"matchLabels": {self.name: "web"}}
        apart = {"weight": 1, "podAffinityTerm": {"topologyKey": self.name, "labelSelector": selector}}
        affinity = {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [apart]}}
        deployment = {"replicas": 2, "selector": selector, "template": self._template("web", affinity=affinity)}
        await self._create(f"/apis/apps/v1/namespaces/{self.name}/deployments", spec=deployment)
        job = {"template": self._template("job", restartPolicy="Never", nodeSelector={self.name: "nowhere"})}
        await self._create(f"/apis/batch/v1/namespaces/{self.name}/jobs", spec=job)
        await self._create(f"{self._core}/services", spec={"selector": {self.name: "web"}, "ports": [{"port": 80}]})

    async def _pods_run(self) -> bool:
        pods = await self._expect(200, "GET", f"{self._core}/pods?fieldSelector=status.phase%3DRunning")
        return len(json.loads(pods)["items"]) == 2

    async def _use_a_custom_resource(self) -> None:
        spec = {
            "type": "object",
            "properties": {self.name: {"type": "string", "maxLength": 100, "pattern": f"^{self.name}"}},
            "x-kubernetes-validations": [{"rule": f"self.{self.name} != 'x'"}],
        }
        schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
        await self._create(
            CRDS,
            metadata={"name": f"ships.{self._group}"},
            spec={
                "group": self._group,
                "scope": "Namespaced",
                "names": {"plural": "ships", "kind": "Ship"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        )
        ships = f"/apis/{self._group}/v1/namespaces/{self.name}/ships"

        async def is_served() -> bool:
            return (await self._call("GET", ships))[0] == 200

        await until(is_served, "the custom resource", SLOW)
        await self._create(ships, apiVersion=f"{self._group}/v1", kind="Ship", spec={self.name: self.name})
        await self._expect(200, "GET", ships, Accept="application/json;as=Table;g=meta.k8s.io;v=v1")
        await self._expect(200, "GET", "/apis")

    async def _read_and_write(self, token: str) -> None:
        name, maps = uuid.uuid4().hex, f"{self._core}/configmaps"
        config_map = {"metadata": {"name": name, "labels": {name: name}}, "data": {name: name * 100}}
        await self._expect(201, "POST", f"{maps}?fieldManager={name}", config_map, token, **{"User-Agent": name})
        await self._expect(200, "GET", f"{maps}/{name}", None, token)
        for _ in range(2):  # a list is cached on its second request
            await self._expect(200, "GET", f"{maps}?labelSelector={name}", None, token)
        await self._expect(200, "DELETE", f"{maps}/{name}", None, token)

    async def _be_refused(self, token: str) -> None:
        name = uuid.uuid4().hex
        await self._expect(403, "GET", f"/api/v1/namespaces/{name}/pods/{name}", None, token)
        await self._expect(403, "GET", f"/api/v1/namespaces/{name * 100}/pods/{name * 1000}", None, token)
        await self._expect(401, "GET", f"/apis/{name}/{name}/{name}", None, name)
        await self._expect(404, "GET", f"{self._core}/{name}", None, token)
        await self._expect(422, "POST", f"{self._core}/configmaps", {"metadata": {"name": f"{name}!"}}, token)

    async def _watch(self, token: str) -> None:
        for query in ("", f"labelSelector={self.name}", f"fieldSelector=spec.nodeName%3D{self.name}"):
            url = URL(f"{self._url}{self._core}/pods?watch=1&{query}", encoded=True)
            self.requests += 1
            async with self._session.get(url, headers={"Authorization": f"Bearer {token}"}) as watch:
                assert watch.status == 200
