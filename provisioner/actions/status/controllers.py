"""Find stuck controllers with the health endpoint of a master's controller manager."""

import re

from cluster.settings import CONTROLLER_MANAGER_PORT
from provisioner.transports.base import Transport

_PROBE = """
import http.client, ssl, sys
tls = ssl.create_default_context(cafile=sys.argv[2])
tls.check_hostname = False
connection = http.client.HTTPSConnection("127.0.0.1", int(sys.argv[1]), context=tls, timeout=3)
connection.request("GET", "/healthz")
print(connection.getresponse().read().decode())
"""
"""Runs on the host, because the controller manager listens only on loopback."""
_FAILED = re.compile(r"^\[-\](\S+)", re.MULTILINE)


async def read_stuck_controllers(
    transport: Transport, port: int = CONTROLLER_MANAGER_PORT, ca_file: str = "/etc/kubernetes/pki/ca.crt"
) -> list[str]:
    """Return the names of the failed checks. The list is empty if the controller manager does not respond."""
    result = await transport.run(["python3", "-I", "-", str(port), ca_file], stdin=_PROBE.encode())
    return _FAILED.findall(result.stdout)
