"""
Kill a master's controller manager after each of its writes to certain resources.

It connects to its apiserver through a relay, which kills it after the write succeeds and before it gets the response.
"""

import contextlib
import json
from collections.abc import Iterator

from tests.machines.conftest import Operator, on_host

UNIT = "kube-controller-manager"
FOLDER = "/run/killing-relay"
RELAY = f"""
import asyncio, json, pathlib, ssl, subprocess, sys
sys.path.insert(0, "/opt/hanse/current/site-packages")
import aiohttp
from aiohttp import web
from yarl import URL
from cluster.client.kubeconfig import load_kubeconfig

config = load_kubeconfig("/etc/kubernetes/controller-manager.conf")
writes = []

def connector(known):
    context = ssl.create_default_context(cafile=config.ca_file, cadata=(config.ca_data or b"").decode() or None)
    if known:
        context.load_cert_chain(config.cert_file, config.key_file)
    return aiohttp.TCPConnector(limit=0, ssl=context)

async def pass_on(request):
    body = await request.read()
    own = {{"host", "connection", "content-length", "transfer-encoding"}}
    headers = {{name: value for name, value in request.headers.items() if name.lower() not in own}}
    session = request.app["sessions"]["Authorization" not in headers]
    url = URL(config.servers[0] + request.raw_path, encoded=True)
    async with session.request(request.method, url, data=body or None, headers=headers) as answer:
        kinds = sys.argv[1].split(",")
        if request.method != "GET" and answer.status < 300 and set(request.path.split("/")) & set(kinds):
            writes.append(f"{{request.method}} {{request.path}}")
            pathlib.Path("{FOLDER}/writes").write_text(json.dumps(writes))
            subprocess.run(["systemctl", "kill", "--signal=KILL", "{UNIT}"], check=True)
        told = web.StreamResponse(status=answer.status, headers={{"Content-Type": answer.content_type}})
        await told.prepare(request)
        async for piece in answer.content.iter_any():
            await told.write(piece)
        return told

async def sessions(app):
    app["sessions"] = {{}}
    for known in (False, True):
        forever = aiohttp.ClientTimeout(total=None)
        app["sessions"][known] = aiohttp.ClientSession(connector=connector(known), timeout=forever)
    yield
    for session in app["sessions"].values():
        await session.close()

app = web.Application(client_max_size=1 << 24)
app.cleanup_ctx.append(sessions)
app.router.add_route("*", "/{{path:.*}}", pass_on)
web.run_app(app, host="127.0.0.1", port=7443, handler_cancellation=True)
"""
BEGIN = f"""
set -eu
mkdir -p {FOLDER} /run/systemd/system/{UNIT}.service.d
cat > {FOLDER}/relay.py <<'END'
{RELAY}
END
echo '[]' > {FOLDER}/writes
sed -E 's#https://[^" ]+#http://127.0.0.1:7443#' /etc/kubernetes/controller-manager.conf > {FOLDER}/kubeconfig
chmod 0644 {FOLDER}/kubeconfig
systemd-run --quiet --collect --unit=killing-relay /opt/hanse/current/runtime/bin/python3 -I {FOLDER}/relay.py KINDS
{{
  printf '[Service]\\nExecStart=\\n'
  sed -n '/^ExecStart=/,/[^\\\\]$/p' /etc/systemd/system/{UNIT}.service |
    sed 's#--leader-elect=true#--leader-elect=false#; s# --kubeconfig=[^ ]*# --kubeconfig={FOLDER}/kubeconfig#'
}} > /run/systemd/system/{UNIT}.service.d/relay.conf
systemctl daemon-reload
systemctl restart {UNIT}
"""
END = f"""
systemctl stop killing-relay
rm -rf {FOLDER} /run/systemd/system/{UNIT}.service.d
systemctl daemon-reload
systemctl restart {UNIT}
"""


@contextlib.contextmanager
def killed_after_writes(cluster: Operator, masters: list[int], *kinds: str) -> Iterator[int]:
    """
    Run the cluster's only controller manager on the first master, behind the killing relay.

    Args:
        masters: The machine numbers of all masters.
        kinds: The resource names, as used in URLs.

    Yields that machine's number, for `writes_of`.
    """
    first, *others = masters
    with contextlib.ExitStack() as undo:
        for number in others:
            undo.callback(on_host, cluster, number, f"systemctl start {UNIT}")
            on_host(cluster, number, f"systemctl stop {UNIT}")
        undo.callback(on_host, cluster, first, END)
        on_host(cluster, first, BEGIN.replace("KINDS", ",".join(kinds)))
        yield first


def writes_of(cluster: Operator, number: int) -> list[str]:
    """Return the method and path of each write after which it was killed."""
    writes: list[str] = json.loads(on_host(cluster, number, f"cat {FOLDER}/writes"))
    return writes
