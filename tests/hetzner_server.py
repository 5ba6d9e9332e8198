"""
A simulation of the Hetzner Cloud API on loopback, starting with an empty project.

As in the real API, names are unique, resources in use cannot be deleted, and each address is assigned once. Public
addresses come from the documentation ranges.
Source: docs.hetzner.cloud, "Servers", "Networks", "Firewalls", "Primary IPs", "Load Balancers", "Errors".
"""

import contextlib
import http.server
import ipaddress
import itertools
import json
import threading
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

SCARCE = "cx-scarce"
"""A server type that is always out of stock."""

LOCATIONS = [
    {"id": number, "name": name, "network_zone": "eu-central"} for number, name in enumerate(("a1", "b1", "c1"), 1)
]
STAMP = "2026-01-01T00:00:00+00:00"


class RefusalError(Exception):
    def __init__(self, status: int, code: str, message: str = "") -> None:
        super().__init__(message or code)
        self.status, self.code = status, code


def _type(number: int, name: str, price: str) -> dict[str, Any]:
    prices = [{"location": one["name"], "price_monthly": {"net": price, "gross": price}} for one in LOCATIONS]
    places = [{**one, "available": True, "recommended": True, "deprecation": None} for one in LOCATIONS]
    known = {"cores": 2, "memory": 4.0, "disk": 40, "architecture": "x86"}
    return {"id": number, "name": name, **known, "prices": prices, "locations": places}


class Project:
    """The resources of a project, by kind and ID."""

    def __init__(self) -> None:
        self.things: dict[str, dict[int, dict[str, Any]]] = {
            "server_types": {1: _type(1, "cx-small", "4.00"), 2: _type(2, SCARCE, "5.00")},
            "locations": {one["id"]: one for one in LOCATIONS},
            "images": {7: {"id": 7, "name": "debian-13", "architecture": "x86", "status": "available", "disk_size": 5}},
        }
        self.lock = threading.Lock()
        self.calls: list[str] = []
        """The requests that changed a resource."""
        self._numbers, self._addresses = itertools.count(100), ipaddress.ip_network("203.0.113.0/24").hosts()

    def of(self, kind: str) -> dict[int, dict[str, Any]]:
        return self.things.setdefault(kind, {})

    def made(self) -> dict[str, list[str]]:
        """Return the names of the resources that clients created, by kind."""
        given = ("server_types", "locations", "images")
        return {kind: sorted(o["name"] for o in found.values()) for kind, found in self.things.items()
                if kind not in given and found}  # fmt: skip

    def create(self, kind: str, body: dict[str, Any]) -> dict[str, Any]:
        if any(one["name"] == body["name"] for one in self.of(kind).values()):
            raise RefusalError(409, "uniqueness_error", f"name {body['name']} is already used")
        one = {"id": next(self._numbers), "created": STAMP, "labels": {}, **body}
        if "location" in one:
            one["location"] = next(place for place in LOCATIONS if place["name"] == one["location"])
        getattr(self, f"_new_{kind}", lambda _: None)(one)
        self.of(kind)[one["id"]] = one
        return one

    def _address(self) -> str:
        return str(next(self._addresses))

    def _new_primary_ips(self, one: dict[str, Any]) -> None:
        one |= {"ip": self._address(), "assignee_id": None, "blocked": False, "dns_ptr": []}

    def _new_firewalls(self, one: dict[str, Any]) -> None:
        one["applied_to"] = []
        one["rules"] = [{"destination_ips": [], "description": None, **rule} for rule in one.get("rules", ())]

    def _new_load_balancers(self, one: dict[str, Any]) -> None:
        one.pop("services"), one.pop("targets")  # the real API adds fields to them, and no client reads them
        address = {"ip": self._address(), "dns_ptr": None}
        one["public_net"] = {"enabled": one.pop("public_interface"), "ipv4": address, "ipv6": {"ip": "", "dns_ptr": ""}}
        network = self.find("networks", one.pop("network"))
        # Use the router's address, where a test can run a TCP proxy.
        router = str(ipaddress.ip_network(network["ip_range"])[1])
        one["private_net"] = [{"network": network["id"], "ip": router}]
        one["load_balancer_type"] = None

    def _new_servers(self, one: dict[str, Any]) -> None:
        if one["server_type"] == SCARCE:
            raise RefusalError(412, "resource_unavailable", "server type is not available")
        public = one["public_net"]
        if given := public.get("ipv4"):
            address = self.of("primary_ips")[given]
            if address["assignee_id"]:
                raise RefusalError(409, "primary_ip_assigned")
            if address["location"] != one["location"]:
                raise RefusalError(422, "invalid_input", "the address is elsewhere")
            address["assignee_id"] = one["id"]
        address = self.of("primary_ips")[given]["ip"] if given else self._address()
        ip = {"id": given or 0, "ip": address, "blocked": False, "dns_ptr": ""}
        firewalls = [{"id": each["firewall"], "status": "applied"} for each in one.pop("firewalls")]
        one["public_net"] = {"ipv4": ip, "ipv6": None, "floating_ips": [], "firewalls": firewalls}
        one |= {"status": "running" if one["start_after_create"] else "off", "private_net": []}
        one |= {"image": None, "server_type": None}

    def delete(self, kind: str, number: int) -> None:
        one = self.find(kind, number)
        servers = self.of("servers").values()
        if kind == "firewalls" and any(f["id"] == number for s in servers for f in s["public_net"]["firewalls"]):
            raise RefusalError(422, "resource_in_use", f"{one['name']} is in use")
        if kind == "primary_ips" and one["assignee_id"] in self.of("servers"):
            raise RefusalError(422, "must_be_unassigned", f"{one['name']} is in use")
        del self.of(kind)[number]
        for address in self.of("primary_ips").values():
            if kind == "servers" and address["assignee_id"] == number:
                address["assignee_id"] = None

    def find(self, kind: str, number: int) -> dict[str, Any]:
        if number not in self.of(kind):
            raise RefusalError(404, "not_found", f"{kind} {number} not found")
        return self.of(kind)[number]

    def act(self, kind: str, number: int, action: str, body: dict[str, Any]) -> None:
        one = self.find(kind, number)
        if action == "set_rules":
            one["rules"] = [{"destination_ips": [], "description": None, **rule} for rule in body["rules"]]
        elif action == "poweron":
            one["status"] = "running"
        elif action == "attach_to_network":
            network = self.find("networks", body["network"])
            parts = [ipaddress.ip_network(part["ip_range"]) for part in network["subnets"]]
            if not any(ipaddress.ip_address(body["ip"]) in part for part in parts):
                raise RefusalError(422, "invalid_input", "ip is in no subnet")
            taken = {part["ip"] for each in self.of("servers").values() for part in each["private_net"]
                     if part["network"] == network["id"]}  # fmt: skip
            if body["ip"] in taken:
                raise RefusalError(409, "ip_not_available")
            one["private_net"].append({"network": network["id"], "ip": body["ip"], "alias_ips": [], "mac_address": ""})
        else:
            raise RefusalError(404, "not_found", action)


ACTION = {
    "id": 1,
    "command": "done",
    "status": "success",
    "progress": 100,
    "started": STAMP,
    "finished": STAMP,
    "resources": [],
    "error": None,
}


def _answer(project: Project, method: str, path: str, query: dict[str, str], body: dict[str, Any]) -> Any:
    kind, *rest = path.removeprefix("/v1/").split("/")
    single = kind.removesuffix("s")
    if method != "GET":
        project.calls.append(f"{method} {path}")
    if kind == "actions":
        return {"action": ACTION}
    if method == "POST" and rest:
        project.act(kind, int(rest[0]), rest[2], body)
        return {"action": ACTION, "actions": [ACTION]}
    if method == "POST":
        return {single: project.create(kind, body), "action": ACTION, "next_actions": [], "root_password": None}
    if method == "DELETE":
        project.delete(kind, int(rest[0]))
        return {"action": ACTION}
    if rest:
        return {single: project.find(kind, int(rest[0]))}
    wanted = [one.partition("=") for one in query.get("label_selector", "").split(",") if one]
    found = [
        one
        for one in project.of(kind).values()
        if query.get("name", one.get("name")) == one.get("name")
        and all((one["labels"].get(key) == value) if sign else (key in one["labels"]) for key, sign, value in wanted)
    ]
    pages = {"page": 1, "per_page": 50, "previous_page": None, "next_page": None, "last_page": 1}
    return {kind: found, "meta": {"pagination": {**pages, "total_entries": len(found)}}}


def _handler(project: Project) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True  # headers and body are written separately

        def _serve(self) -> None:
            url = urllib.parse.urlsplit(self.path)
            length = int(self.headers.get("Content-Length") or 0)
            body = json.loads(self.rfile.read(length)) if length else {}
            status = 200
            with project.lock:
                try:
                    told = _answer(project, self.command, url.path, dict(urllib.parse.parse_qsl(url.query)), body)
                except RefusalError as refusal:
                    status, told = refusal.status, {"error": {"code": refusal.code, "message": str(refusal)}}
                content = json.dumps(told).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_POST = do_DELETE = do_PUT = _serve  # noqa: N815 - the names that http.server calls

        log_message: Callable[..., None] = lambda *_: None

    return Handler


@contextlib.contextmanager
def hetzner_server() -> Iterator[tuple[str, Project]]:
    """Run the server and yield its endpoint and its project."""
    project = Project()
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), _handler(project)) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.1})
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/v1", project
        finally:
            server.shutdown()
            thread.join()
