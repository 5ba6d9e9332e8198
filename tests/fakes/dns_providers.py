"""
Simulations of three DNS APIs on loopback, each with the zone example.com. Like the real ones, they normalize records.

Sources: Cloudflare's API reference as its SDK 5.11 has it; Hetzner's OpenAPI description of February 2026; and
api/webhook.yaml, provider/webhook/api and provider/inmemory of external-dns. That an asterisk must be the first label
is assumed. Hetzner's actions take 2 to 17 s, as in recordings of the real API; that they run in parallel is assumed.
"""

import contextlib
import ipaddress
import itertools
import json
import math
import random
from typing import NamedTuple

from aiohttp import web

from tests.clouds.limits import Clock, TokenBucket

ZONE, TOKEN = "example.com", "the-token"
PAGE_SIZE = 20
TIME = "2026-01-01T00:00:00Z"


class Record(NamedTuple):
    name: str
    type: str
    ttl: int
    value: str


class Invalid(Exception):
    """The request is rejected."""


def require(condition, message):
    if not condition:
        raise Invalid(message)


class SimulatedDns:
    needs_token = True
    max_records = math.inf
    rate = (math.inf, 0)
    """The requests that are allowed in a burst, and in each second."""

    def __init__(self):
        self.records: dict[str, Record] = {}
        self.requests: list[str] = []
        self.states: list[set[str]] = []
        """The names that had records, at each moment that a resolver could see."""
        self.writes_left = math.inf
        """Later writes fail with `outage_status`."""
        self.outage_status = 503
        self.url = ""
        self._allowance = TokenBucket(Clock(), *self.rate)
        self._ids = (f"{number:032x}" for number in itertools.count(1))

    def values(self, name, rtype="A"):
        return sorted(record.value for record in self.find(name, rtype).values())

    def find(self, name, rtype):
        return {key: record for key, record in self.records.items() if record[:2] == (name, rtype)}

    def put(self, name, rtype, ttl, value, key=None):
        require(f".{name}".endswith(f".{ZONE}") and "*" not in name[1:] and " " not in name, "invalid name")
        require(rtype != "TXT" or value[0] == value[-1] == '"', "TXT values must be quoted")
        value = ipaddress.ip_address(value).exploded if rtype in ("A", "AAAA") else value
        others = [record for other, record in self.records.items() if record.name == name and other != key]
        require(all("CNAME" not in (rtype, record.type) for record in others), "a CNAME cannot share its name")
        require(all(record.value != value for record in others), "an identical record already exists")
        require(key or len(self.records) < self.max_records, "record quota exceeded")
        key = key or next(self._ids)
        self.records[key] = Record(name, rtype, ttl, value)
        return key

    def replace(self, name, rtype, ttl=0, values=()):
        for key in self.find(name, rtype):
            del self.records[key]
        for value in reversed(values):
            self.put(name, rtype, ttl, value)
        self.publish()

    def publish(self):
        self.states.append({record.name for record in self.records.values()})

    async def _handle(self, request):
        self.requests.append(request.method)
        if self.needs_token and request.headers.get("Authorization") != f"Bearer {TOKEN}":
            return self.error(401, "invalid token")
        if not self._allowance.take():
            return self.error(429, "too many requests")
        if request.method != "GET":
            self.writes_left -= 1
            if self.writes_left < 0:
                return self.error(self.outage_status, "try again later")
        body = json.loads(await request.read() or "null")
        before = dict(self.records)
        try:
            return self.respond(request, (request.method, *request.path.strip("/").split("/")), body)
        except Invalid as error:
            self.records = before
            return self.error(400, str(error))

    @contextlib.asynccontextmanager
    async def serving(self):
        runner = web.ServerRunner(web.Server(self._handle))
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            self.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
            yield self
        finally:
            await runner.cleanup()


def _page(request, items):
    """Return the requested items, the page number and the number of pages."""
    page = int(request.query.get("page", 1))
    return items[(page - 1) * PAGE_SIZE : page * PAGE_SIZE], page, math.ceil(len(items) / PAGE_SIZE)


class Cloudflare(SimulatedDns):
    max_records = 200
    """In a free zone."""
    rate = (1200, 4)

    def error(self, status, message):
        return web.json_response({"success": False, "errors": [{"code": 1004, "message": message}]}, status=status)

    def respond(self, request, route, body):
        match route:
            case "GET", "zones":
                zone = {"id": "z1", "name": ZONE, "status": "active"}
                result = self._list(request, [zone] if request.query.get("name", ZONE) == ZONE else [])
            case "GET", "zones", "z1", "dns_records":
                result = self._list(request, [self._record(key) for key in self.records])
            case "GET", "zones", "z1", "dns_records", "usage":
                result = {"result": {"record_quota": self.max_records, "record_usage": len(self.records)}}
            case "POST", "zones", "z1", "dns_records", "batch":
                require(sum(map(len, body.values())) <= 200, "too many changes")
                parts = ("deletes", "puts", "posts")
                result = {"result": {p: [self._change(p, item) for item in body.get(p, ())] or None for p in parts}}
            case _:
                return self.error(404, "no such route")
        return web.json_response({"success": True, "errors": [], "messages": [], **result})

    def _list(self, request, items):
        shown, page, pages = _page(request, items)
        counts = {"count": len(shown), "total_count": len(items), "total_pages": pages}
        return {"result": shown, "result_info": {"page": page, "per_page": PAGE_SIZE, **counts}}

    def _record(self, key):
        fields = dict(zip(("name", "type", "ttl", "content"), self.records[key], strict=True))
        times = {"created_on": TIME, "modified_on": TIME}
        return {"id": key, **fields, "proxied": False, "proxiable": False, "meta": {}, **times}

    def _change(self, part, item):
        require(part == "posts" or item["id"] in self.records, "the record does not exist")
        if part == "deletes":
            changed = self._record(item["id"])
            del self.records[item["id"]]
        else:
            require(item["ttl"] == 1 or 60 <= item["ttl"] <= 86400, "invalid TTL")
            key = self.put(item["name"], item["type"], item["ttl"], item["content"].rstrip("."), item.get("id"))
            changed = self._record(key)
        self.publish()  # the records of a batch propagate separately
        return changed


class Hetzner(SimulatedDns):
    """Time passes only in `sleep`, which the client must use between polls."""

    rate = (3600, 1)
    seconds_per_poll = 0
    """For a client in another process."""

    def __init__(self):
        super().__init__()
        self.seconds = 0.0
        self._ends: list[float] = []
        self._chance = random.Random(0)
        self.finished: dict[tuple[str, str], float] = {}
        """When the last change to each record set takes effect."""

    def sleep(self, seconds):
        self.seconds += seconds

    def error(self, status, message):
        codes = {400: "invalid_input", 401: "unauthorized", 404: "not_found", 429: "rate_limit_exceeded"}
        code = codes.get(status, "unavailable")
        return web.json_response({"error": {"code": code, "message": message, "details": None}}, status=status)

    def respond(self, request, route, body):
        match route:
            case "GET", "zones":
                return self._list(request, "zones", [self._zone()])
            case "GET", "zones", "1" | "example.com":
                return web.json_response({"zone": self._zone()})
            case "GET", "zones", "1", "rrsets":
                keys = dict.fromkeys(record[:2] for record in self.records.values())
                return self._list(request, "rrsets", [self._rrset(*key) for key in keys])
            case "GET", "actions":
                require(len(ids := request.query.getall("id")) <= 25, "too many IDs")
                self.sleep(self.seconds_per_poll)
                return web.json_response({"actions": [self._action(int(number)) for number in ids]})
            case "POST", "zones", "1", "rrsets":
                key = (self._absolute(body["name"]), body["type"])
                require(not self.find(*key), "the RRSet exists")
                self._store(key, body)
                return web.json_response({"rrset": self._rrset(*key), "action": self._start(key)}, status=201)
            case "DELETE", "zones", "1", "rrsets", name, rtype if self.find(self._absolute(name), rtype):
                self.replace(*(key := (self._absolute(name), rtype)))
            case "POST", "zones", "1", "rrsets", name, rtype, "actions", action if self.find(
                self._absolute(name), rtype
            ):
                key, field = (self._absolute(name), rtype), {"set_records": "records", "change_ttl": "ttl"}[action]
                self._store(key, {**self._rrset(*key), field: body[field]})
            case _:
                return self.error(404, "not found")
        return web.json_response({"action": self._start(key)}, status=201)

    def _absolute(self, name):
        require(name == name.lower() and not name.endswith((".", ZONE)), "the name must be relative")
        return ZONE if name == "@" else f"{name}.{ZONE}"

    def _store(self, key, rrset):
        values = [record["value"] for record in rrset["records"]]
        require(rrset["ttl"] >= 60 and 1 <= len(values) <= 50, "invalid TTL or number of records")
        if key[1] in ("CNAME", "NS"):
            values = [value if value.endswith(".") else f"{value}.{ZONE}." for value in values]
        self.replace(*key, rrset["ttl"], values)

    def _list(self, request, field, items):
        shown, page, pages = _page(request, items)
        links = {"previous_page": page - 1 or None, "next_page": page + 1 if page < pages else None}
        pagination = {"page": page, "per_page": PAGE_SIZE, "last_page": pages, "total_entries": len(items), **links}
        return web.json_response({field: shown, "meta": {"pagination": pagination}})

    def _zone(self):
        servers = {"assigned": [], "delegated": [], "delegation_last_check": TIME, "delegation_status": "valid"}
        return {
            **{"id": 1, "name": ZONE, "mode": "primary", "status": "ok", "ttl": 3600, "created": TIME, "labels": {}},
            **{"protection": {"delete": False}, "record_count": len(self.records), "registrar": "other"},
            "authoritative_nameservers": servers,
        }

    def _rrset(self, name, rtype):
        records, relative = list(self.find(name, rtype).values()), name.removesuffix(ZONE).rstrip(".") or "@"
        return {
            **{"id": f"{relative}/{rtype}", "name": relative, "type": rtype, "ttl": records[0].ttl, "zone": 1},
            **{"labels": {}, "protection": {"change": False}},
            "records": [{"value": record.value, "comment": ""} for record in records],
        }

    def _start(self, key):
        self._ends.append(self.seconds + min(17, 2 + self._chance.expovariate(1 / 3.2)))
        self.finished[key] = self._ends[-1]
        return self._action(len(self._ends))

    def _action(self, number):
        status = "success" if self.seconds >= self._ends[number - 1] else "running"
        progress = {"status": status, "progress": 0, "started": TIME, "finished": None, "error": None}
        return {"id": number, "command": "change_rrset", "resources": [{"id": 1, "type": "zone"}], **progress}


class Webhook(SimulatedDns):
    """It raises TTLs and skips names that begin with `skipped` without saying so, and needs a property of its own."""

    needs_token = False
    lowest_ttl = 0
    """Lower ones are rejected."""
    MEDIA_TYPE = "application/external.dns.webhook+json;version=1"
    PROPERTY = ({"name": "webhook/view", "value": "public"},)

    def error(self, status, message):
        return web.Response(status=500 if status == 400 else status)

    def respond(self, request, route, body):
        require(request.headers["Accept" if body is None else "Content-Type"] == self.MEDIA_TYPE, "wrong media type")
        match route:
            case "GET", "":
                result = {"include": [ZONE]}
            case "GET", "records":
                result = self._endpoints() or None  # Go encodes an empty slice this way
            case "POST", "adjustendpoints":
                result = [{**endpoint, "providerSpecific": self.PROPERTY} for endpoint in body]
            case "POST", "records":
                self._apply(*(body.get(part, []) for part in ("delete", "updateOld", "updateNew", "create")))
                return web.Response(status=204)
            case _:
                return self.error(404, "")
        return web.Response(body=json.dumps(result).encode(), headers={"Content-Type": self.MEDIA_TYPE})

    def _endpoints(self):
        return [
            {"dnsName": name, "recordType": rtype, "recordTTL": ttl, "targets": self.values(name, rtype)}
            | {"labels": {"id": min(self.find(name, rtype))}}
            for name, rtype, ttl in dict.fromkeys(record[:3] for record in self.records.values())
        ]

    def _apply(self, delete, old, new, create):
        present = self._endpoints()
        require(len(old) == len(new) and all(endpoint in present for endpoint in (*delete, *old)), "not found")
        require(not any(self.find(endpoint["dnsName"], endpoint["recordType"]) for endpoint in create), "exists")
        for endpoint in delete:
            self.replace(endpoint["dnsName"], endpoint["recordType"])
        for endpoint in (*new, *create):
            require(endpoint.get("providerSpecific") == list(self.PROPERTY), "not adjusted")
            require(endpoint["recordTTL"] >= self.lowest_ttl, "invalid TTL")
            if not endpoint["dnsName"].startswith("skipped"):
                ttl = max(600, endpoint["recordTTL"])
                self.replace(endpoint["dnsName"], endpoint["recordType"], ttl, endpoint["targets"])


SIMULATIONS = {"cloudflare": Cloudflare, "hetzner": Hetzner, "webhook": Webhook}
