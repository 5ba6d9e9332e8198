"""A device plugin that offers one device by its Container Device Interface (CDI) name."""

import contextlib
import os
import pathlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from cluster.kubelet.generated import device_plugin_pb2 as api

RESOURCE = "example.com/card"
SPECIFICATION = {
    "cdiVersion": "0.6.0",
    "kind": RESOURCE,
    "devices": [
        {
            "name": "first",
            "containerEdits": {
                "env": ["CARD=from-cdi"],
                "deviceNodes": [{"path": "/dev/card0", "hostPath": "/dev/zero"}],
            },
        }
    ],
}


@contextlib.contextmanager
def cdi_plugin(folder: pathlib.Path) -> Iterator[None]:
    """Register with the kubelet whose device plugin directory is `folder`."""
    # Imported here, so that collecting the tests does not load the library.
    import grpc

    stopped = threading.Event()

    def watch(request, context):
        yield api.ListAndWatchResponse(devices=[api.Device(ID="first", health="Healthy")]).SerializeToString()
        stopped.wait()

    def allocate(request, context):
        response = api.ContainerAllocateResponse(cdi_devices=[api.CDIDevice(name=f"{RESOURCE}=first")])
        return api.AllocateResponse(container_responses=[response]).SerializeToString()

    handlers = {
        "ListAndWatch": grpc.unary_stream_rpc_method_handler(watch),
        "Allocate": grpc.unary_unary_rpc_method_handler(allocate),
    }
    with contextlib.ExitStack() as stack:
        descriptor = os.open(folder, os.O_PATH)
        stack.callback(os.close, descriptor)
        sockets = f"unix:///proc/self/fd/{descriptor}"  # the real path is too long for a socket address
        server = grpc.server(stack.enter_context(ThreadPoolExecutor(4)))
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", handlers)])
        server.add_insecure_port(f"{sockets}/card.sock")
        server.start()
        stack.callback(lambda: server.stop(None).wait())
        stack.callback(stopped.set)
        with grpc.insecure_channel(f"{sockets}/kubelet.sock") as channel:
            request = api.RegisterRequest(version="v1beta1", endpoint="card.sock", resource_name=RESOURCE)
            channel.unary_unary("/v1beta1.Registration/Register")(request.SerializeToString(), timeout=60)
        yield
