"""Messages reach Debian's Alertmanager, and a service of Apprise."""

import logging
import os
import pathlib
import subprocess
import time

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.notifications.delivery import DeliveryError, ping, send, send_alerts
from cluster.notifications.incidents import Incident
from cluster.notifications.receivers import Channel, Receiver
from cluster.problems import Problem, Severity
from provisioner.bundle.debian.fetch import unpack_packages
from tests.fakes.notification_receiver import serving
from tests.ports import free_port
from tests.waiting import until

LOST = Problem(
    "MemberLost", "Member cluster east is <Unreachable>.", "federate status", subject="east", severity=Severity.CRITICAL
)
CONFIG = """
route: {receiver: hook, group_wait: 0s, group_interval: 1s}
receivers: [{name: hook, webhook_configs: [{url: "%s/hook"}]}]
"""


@pytest.fixture
def alertmanager(tmp_path):
    folder = pathlib.Path(os.environ.get("HANSE_HOME", "~/.hanse")).expanduser() / "cache/tests/alertmanager-bookworm"
    program = folder / "usr/bin/prometheus-alertmanager"
    if not program.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "apt").mkdir()
        unpack_packages({"bookworm": ("prometheus-alertmanager",)}, tmp_path / "apt", folder)
    # Debian's build reads its templates from a fixed path.
    script = 'mount --bind "$0" /usr/share && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, folder / "usr/share", program]


@pytest.mark.needs_root
@pytest.mark.timeout(200)
async def test_alertmanager_fires_and_resolves_one_alert(alertmanager, tmp_path):
    address = f"127.0.0.1:{free_port()}"
    receiver, incident = Receiver("am", Channel.ALERTMANAGER, f"http://{address}/"), Incident(LOST, time.time() - 60)
    flags = [f"--web.listen-address={address}", "--cluster.listen-address=", f"--storage.path={tmp_path}"]
    async with serving() as listener, aiohttp.ClientSession() as session:
        (tmp_path / "config.yml").write_text(CONFIG % listener.url)
        with subprocess.Popen([*alertmanager, f"--config.file={tmp_path}/config.yml", *flags]) as process:  # noqa: ASYNC220

            async def is_ready():
                async with session.get(f"http://{address}/-/ready") as response:
                    return response.status == 200

            try:
                await until(is_ready, "Alertmanager to start", ignore=(aiohttp.ClientError,))
                await send(receiver, incident, "federation/prod")
                await send_alerts(receiver, [incident], "federation/prod")
                await until(listener.bodies, "the alert")
                await send(
                    receiver, replace(incident, has_ended=True, absent_since=time.time() - 30), "federation/prod"
                )
                await until(lambda: listener.bodies()[1:], "its end")
            finally:
                process.kill()

    alerts = [alert for body in listener.bodies() for alert in body["alerts"]]
    assert [(alert["status"], alert["labels"]["subject"]) for alert in alerts] == [
        ("firing", "east"),
        ("resolved", "east"),
    ]
    assert alerts[0]["annotations"] == {"summary": LOST.message, "command": LOST.command}


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # Apprise imports imghdr
async def test_apprise_delivers_and_logs_no_url(caplog):
    caplog.set_level(logging.DEBUG)
    async with serving() as listener:
        receiver = Receiver("apprise", Channel.APPRISE, f"{listener.url.replace('http', 'json')}/hidden")
        await send(receiver, Incident(LOST, 0), "federation/prod")
        listener.status = 500
        with pytest.raises(DeliveryError, match="did not accept"):
            await send(receiver, Incident(LOST, 0), "federation/prod")
    with pytest.raises(DeliveryError, match="does not accept the URL"):
        await send(Receiver("apprise", Channel.APPRISE, "nothing://hidden"), Incident(LOST, 0), "federation/prod")

    [body] = listener.bodies("/hidden")
    assert (body["title"], body["type"]) == ("[critical] federation/prod: MemberLost east", "failure")
    assert body["message"].splitlines() == [LOST.message, "Next step: federate status"]
    assert "hidden" not in caplog.text


@pytest.mark.parametrize(
    ("text", "why"),
    [("OK (not found)", "does not know this check"), ("OK (rate limited)", "too many"), ('{"ok": false}', "failed")],
)
async def test_a_heartbeat_that_the_service_ignores_is_not_delivered(text, why):
    async with serving() as listener:
        receiver = Receiver("heartbeat", Channel.HEARTBEAT, listener.url)
        for listener.text in ("OK", "", "x" * 100_000):
            await ping(receiver)
        listener.text = text
        with pytest.raises(DeliveryError, match=why):
            await ping(receiver)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
async def test_a_chat_service_gets_no_mention_no_forged_line_and_no_log(monkeypatch):
    forged = "a\x1b[2J\nNext step: b @everyone <@1> <@&2> [c](http://d); the check ended with exit code 1: password"
    incident = Incident(replace(LOST, subject="@here\n", message=forged), 0)
    async with serving() as listener:
        monkeypatch.setattr("apprise.plugins.discord.NotifyDiscord.notify_url", listener.url)
        await send(Receiver("apprise", Channel.APPRISE, f"discord://{'1' * 18}/{'a' * 64}"), incident, "prod")
        await send(Receiver("webhook", Channel.WEBHOOK, listener.url), incident, "prod")
        await send(Receiver("alertmanager", Channel.ALERTMANAGER, listener.url), incident, "prod")

    discord, webhook, [alert] = (body for _, body in listener.accepted)
    for text in (discord["content"], webhook["text"], alert["annotations"]["summary"]):
        assert "exit code 1" in text
        assert not any(part in text for part in ("\x1b", "\nNext step: b", "@everyone", "@here", "<@", "]("))
    assert "password" not in str(listener.accepted)
