"""
A simulation of the Proxmox VE API on loopback, for the calls that Hanse makes. It boots nothing.

Its rules follow qemu-server 9.2 (API2/Qemu.pm), pve-storage (API2/Storage) and pve-http-server. A task takes effect
only when its status is read for the second time, so a client that does not wait sees unfinished work.
"""

import contextlib
import dataclasses
import email
import http.server
import inspect
import itertools
import json
import re
import ssl
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from tests.machines.tls import certificate_for

OWNER = "hanse@pve!test"
TOKEN = f"{OWNER}=made-up-secret"
ENTRY_NODE = "pve1"
_SETTINGS = {
    # Each setting of a VM: its format, and the privilege that it needs.
    "name": (r"[a-zA-Z0-9]([-a-zA-Z0-9.]*[a-zA-Z0-9])?", "VM.Config.Options"),
    "tags": (r"\w[-\w+.]*(;\w[-\w+.]*)*", "VM.Config.Options"),
    "ostype": ("l26", "VM.Config.Options"),
    "onboot": ("[01]", "VM.Config.Options"),
    "cpu": ("host|x86-64-v2-AES", "VM.Config.CPU"),
    "cores": (r"\d+", "VM.Config.CPU"),
    "memory": (r"\d+", "VM.Config.Memory"),
    "scsihw": ("virtio-scsi-(pci|single)", "VM.Config.HWType"),
    "serial0": ("socket", "VM.Config.HWType"),
    "boot": (r"order=\w+", "VM.Config.Disk"),
    "net0": (r"virtio=[\da-f][02468ace](:[\da-f]{2}){5},bridge=\w+(,tag=\d+)?", "VM.Config.Network"),
    "scsi0": (r"([-\w]+):0,import-from=([-\w]+:import/[^,]+)(?:,discard=on)?", "Datastore.AllocateSpace"),
    "scsi1": (r"[-\w]+:iso/[^,]+,media=cdrom", "Datastore.Audit"),
}
_ROUTES = []


class ApiError(Exception):
    def __init__(self, message, status=500):
        self.message, self.status = message, status


@dataclasses.dataclass
class Vm:
    node: str
    config: dict
    status: str = "stopped"
    disk_bytes: int = 0


@dataclasses.dataclass
class Task:
    work: Callable[[], None]
    was_polled: bool = False
    result: str = ""


def route(method, path, privilege=""):
    def register(function):
        pattern = re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", path)
        _ROUTES.append((method, f"/api2/json/{pattern}", privilege, function))
        return function

    return register


def documented_privileges():
    manual = (Path(__file__).parents[2] / "docs/create/proxmox.md").read_text()
    return set(re.findall(r"\w+(?:\.\w+)+", re.search(r'--privs "([^"]+)"', manual)[1]))


class Proxmox:
    """Two nodes without shared storage. The token has the privileges that the manual lists."""

    def __init__(self):
        self.options = {}
        self.release = "9.2"
        self.nodes = {ENTRY_NODE: "online", "pve-2": "online"}
        self.storages = {"local": "iso,import,backup", "local-lvm": "images,rootdir"}
        self.privileges = documented_privileges()
        self.vms: dict[int, Vm] = {}
        self.files: dict[tuple[str, str], bytes] = {}
        self.tasks: dict[str, Task] = {}
        self.busy_storage = 0
        """How many more imports find their storage locked by another client."""
        self.lock_timeouts = 0
        self.before = lambda name: None
        self.loses_response = lambda method: False

    def call(self, method, path, parameters):
        for verb, pattern, privilege, function in _ROUTES:
            if verb == method and (match := re.fullmatch(pattern, path)):
                self.before(function.__name__)
                arguments = match.groupdict() | parameters
                self._require(privilege)
                if self.nodes.get(arguments.get("node", ENTRY_NODE)) != "online":
                    raise ApiError("No route to host", 595)
                try:
                    inspect.signature(function).bind(self, **arguments)
                except TypeError as error:
                    raise ApiError(f"Parameter verification failed: {error}", 400) from error
                return function(self, **arguments)
        raise ApiError(f"Method '{method} {path}' not implemented", 501)

    def _require(self, privilege):
        if privilege and privilege not in self.privileges:
            raise ApiError(f"Permission check failed ({privilege})", 403)

    def _vm(self, node, vmid):
        if (vm := self.vms.get(int(vmid))) is None or vm.node != node:
            raise ApiError(f"Configuration file 'nodes/{node}/qemu-server/{vmid}.conf' does not exist")
        return vm

    def _file(self, node, volume):
        if (node, volume) not in self.files:
            raise ApiError(f"volume '{volume}' does not exist")
        return self.files[node, volume]

    def _task(self, node, kind, work):
        upid = f"UPID:{node}:{len(self.tasks):08X}:00000001:00000001:{kind}::{OWNER}:"
        self.tasks[upid] = Task(work)
        return upid

    @route("GET", "version")
    def version(self):
        return {"release": self.release}

    @route("GET", "access/permissions")
    def permissions(self, path):
        return {path: dict.fromkeys(self.privileges, 1)}

    @route("GET", "nodes")
    def list_nodes(self):
        return [{"node": node, "status": status} for node, status in self.nodes.items()]

    @route("GET", "nodes/{node}/network")
    def list_bridges(self, node, **filters):
        return [{"iface": "vmbr0", "type": "bridge"}] if "SDN.Use" in self.privileges else []

    @route("GET", "nodes/{node}/storage")
    def list_storages(self, node):
        return [{"storage": name, "content": content, "active": 1} for name, content in self.storages.items()]

    @route("GET", "cluster/nextid")
    def next_id(self):
        return str(next(vmid for vmid in itertools.count(100) if vmid not in self.vms))

    @route("GET", "cluster/resources")
    def list_resources(self, **filters):
        """Names and states come from a statistics daemon, which has not reported yet."""
        return [
            {"vmid": vmid, "node": vm.node, "status": "unknown"}
            | {key: vm.config[key] for key in ("tags", "lock") if key in vm.config}
            for vmid, vm in self.vms.items()
            if "VM.Audit" in self.privileges
        ]

    @route("GET", "nodes/{node}/tasks")
    def list_tasks(self, node, source):
        listed = [upid for upid, task in self.tasks.items() if (source == "active") != bool(task.result)]
        return [{"upid": upid, "type": upid.split(":")[5]} for upid in listed if upid.split(":")[1] == node]

    @route("GET", "nodes/{node}/tasks/{upid}/status")
    def task_status(self, node, upid):
        if upid.split(":")[1] != node:
            raise ApiError("no such task", 400)
        task = self.tasks[upid]
        if not task.was_polled:
            task.was_polled = True
            return {"status": "running"}
        if not task.result:
            try:
                task.work()
                task.result = "WARNINGS: 1" if ":qmstart:" in upid else "OK"
            except ApiError as error:
                task.result = error.message
        return {"status": "stopped", "exitstatus": task.result}

    @route("GET", "nodes/{node}/storage/{storage}/content", "Datastore.Audit")
    def list_files(self, node, storage):
        return [{"volid": volume} for place, volume in self.files if place == node and volume.startswith(f"{storage}:")]

    @route("POST", "nodes/{node}/storage/{storage}/upload", "Datastore.AllocateTemplate")
    def upload(self, node, storage, content, filename, data):
        formats = {"iso": (".iso", 0x8001, b"CD001"), "import": (".qcow2", 0, b"QFI\xfb")}
        if content not in formats or not filename.endswith(formats[content][0]):
            raise ApiError("Parameter verification failed.", 400)
        if content not in self.storages[storage].split(","):
            raise ApiError(f"storage '{storage}' does not support '{content}' content")

        def copy():
            _, offset, magic = formats[content]
            if not data.startswith(magic, offset):
                raise ApiError("the file has another format")
            self.files[node, f"{storage}:{content}/{re.sub('[^-a-zA-Z0-9_.]', '_', filename)}"] = data

        return self._task(ENTRY_NODE, "imgcopy", copy)

    @route("DELETE", "nodes/{node}/storage/{storage}/content/(?P<volume>.+)", "Datastore.Allocate")
    def delete_file(self, node, storage, volume):
        return self._task(node, "imgdel", lambda: self.files.pop((node, volume), None))

    @route("POST", "nodes/{node}/qemu", "VM.Allocate")
    def create_vm(self, node, vmid, **config):
        for key, value in config.items():
            if key not in _SETTINGS or not re.fullmatch(_SETTINGS[key][0], value):
                raise ApiError(f"Parameter verification failed: {key}", 400)
            self._require(_SETTINGS[key][1])
        storage, image = re.fullmatch(_SETTINGS["scsi0"][0], config["scsi0"]).groups()
        if other := self.vms.get(int(vmid)):
            raise ApiError(f"unable to create VM {vmid} - VM {vmid} already exists on node '{other.node}'")
        is_locked = self.busy_storage or any(vm.config.get("lock") for vm in self.vms.values())
        self.busy_storage = max(self.busy_storage - 1, 0)
        self.vms[int(vmid)] = Vm(node, {"lock": "create"})

        def import_disk():
            del self.vms[int(vmid)]
            if is_locked:
                self.lock_timeouts += 1
                raise ApiError(f"can't lock file '/var/lock/pve-manager/pve-storage-{storage}' - got timeout")
            self.vms[int(vmid)] = Vm(node, config, disk_bytes=int.from_bytes(self._file(node, image)[24:32]))

        return self._task(node, "qmcreate", import_disk)

    @route("GET", "nodes/{node}/qemu/{vmid}/config", "VM.Audit")
    def vm_config(self, node, vmid):
        return self._vm(node, vmid).config

    @route("GET", "nodes/{node}/qemu/{vmid}/status/current", "VM.Audit")
    def vm_status(self, node, vmid):
        vm = self._vm(node, vmid)
        return {"status": vm.status, "maxdisk": vm.disk_bytes}

    @route("PUT", "nodes/{node}/qemu/{vmid}/resize", "VM.Config.Disk")
    def resize(self, node, vmid, disk, size):
        def grow():
            vm, wanted = self._vm(node, vmid), int(size.removesuffix("G")) << 30
            if disk not in vm.config:
                raise ApiError(f"disk '{disk}' does not exist")
            if wanted < vm.disk_bytes:
                raise ApiError("shrinking disks is not supported")
            vm.disk_bytes = wanted

        return self._task(node, "resize", grow)

    @route("POST", "nodes/{node}/qemu/{vmid}/status/start", "VM.PowerMgmt")
    def start_vm(self, node, vmid):
        def start():
            if (vm := self._vm(node, vmid)).status == "running":
                raise ApiError(f"VM {vmid} already running")
            self.seed_of(vm)
            vm.status = "running"

        return self._task(node, "qmstart", start)

    def seed_of(self, vm):
        return self._file(vm.node, vm.config["scsi1"].partition(",")[0])

    @route("POST", "nodes/{node}/qemu/{vmid}/status/stop", "VM.PowerMgmt")
    def stop_vm(self, node, vmid):
        return self._task(node, "qmstop", lambda: setattr(self._vm(node, vmid), "status", "stopped"))

    @route("DELETE", "nodes/{node}/qemu/{vmid}", "VM.Allocate")
    def destroy_vm(self, node, vmid, purge="0"):
        if (vm := self._vm(node, vmid)).config.get("protection"):
            raise ApiError(f"can't remove VM {vmid} - protection mode enabled")
        if vm.status == "running":
            raise ApiError(f"VM {vmid} is running - destroy failed")
        return self._task(node, "qmdestroy", lambda: self.vms.pop(int(vmid)))


def _form(content_type, body):
    if not content_type.startswith("multipart/"):
        return dict(parse_qsl(body.decode()))
    *fields, file = email.message_from_bytes(f"Content-Type: {content_type}\r\n\r\n".encode() + body).get_payload()
    if file.get_param("name", header="content-disposition") != "filename":
        raise ApiError("the file must be the last field, and be named 'filename'")
    values = {field.get_param("name", header="content-disposition"): field.get_payload() for field in fields}
    return values | {"filename": file.get_filename(), "data": file.get_payload(decode=True)}


@contextlib.contextmanager
def proxmox_server(folder: Path) -> Iterator[Proxmox]:
    """Serve the API over TLS. `options` of the result has the provider options that lead to it."""
    proxmox, lock = Proxmox(), threading.Lock()

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def answer(self):
            url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, reason, data = 200, "OK", None
            try:
                if self.headers["Authorization"] != f"PVEAPIToken={TOKEN}":
                    raise ApiError("Authentication failed!", 401)
                parameters = dict(parse_qsl(url.query)) | _form(self.headers.get("Content-Type", ""), body)
                with lock:
                    data = proxmox.call(self.command, unquote(url.path), parameters)
            except ApiError as error:
                status, reason = error.status, error.message  # Proxmox puts the message into the status line
            self.close_connection = proxmox.loses_response(self.command)
            if not self.close_connection:
                content = json.dumps({"data": data}).encode()
                self.send_response_only(status, reason)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

        do_GET = do_POST = do_PUT = do_DELETE = answer  # noqa: N815

    certificate_for(folder, "localhost")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "cert.crt", folder / "key.crt")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        proxmox.options = {"url": f"https://localhost:{server.server_port}", "ca_file": str(folder / "ca.crt")}
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield proxmox
        finally:
            server.shutdown()
            thread.join()
