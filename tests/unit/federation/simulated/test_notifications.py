"""Each incident is reported once, and a receiver's failures harm nothing."""

import asyncio
import logging

import pytest

from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.cli_support.notification_test import request_test
from cluster.machinery.status_errors import NotFound
from cluster.notifications.receivers import NAME
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.errors import FederateError
from federation.problems.metrics import DATA_PROTECTED
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.data_history import running_application
from tests.federations.simulated.data_sites import NAME as SCHEDULE, NAMESPACE
from tests.ports import free_port


async def configure(api, urls, namespace=SYSTEM_NAMESPACE):
    metadata = {"name": NAME, "namespace": namespace}
    await api.create(SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": urls})


async def test_a_lost_member_and_the_failover_with_its_loss_are_reported_once(tmp_path):
    async with serving() as listener, running_application(tmp_path) as history:
        await configure(history.stack.api, {"webhook": f"{listener.url}/hook"})
        await asyncio.sleep(30)
        assert (listener.told(), DATA_PROTECTED.value(NAMESPACE, SCHEDULE, "east")) == ([], 1)

        await history.fail_over()
        await asyncio.sleep(40)
        await history.calm_down()
        await asyncio.sleep(50)

        failover = ("firing", "Failover", f"{NAMESPACE}/{SCHEDULE}")
        assert listener.told() == [failover, ("firing", "MemberLost", "east"), ("resolved", "MemberLost", "east")]
        assert "may be missing" in listener.bodies()[0]["message"]


async def test_a_lost_host_is_reported_once_by_two_leaders_to_a_receiver_that_was_down(stack, caplog):
    caplog.set_level(logging.DEBUG, "cluster.notifications")
    port = free_port()
    async with serving() as hook, serving() as heart:
        await stack.start_manager(f"--other-host=hq-2=https://127.0.0.1:{port}")
        await asyncio.sleep(30)
        with pytest.raises(NotFound):
            await stack.api.get(CONFIG_MAPS, NAME, namespace=SYSTEM_NAMESPACE)
        hook.status = 500
        await configure(stack.api, {"webhook": f"{hook.url}/hook?token=hidden", "heartbeat": heart.url})
        await asyncio.sleep(90)
        beats = heart.attempts
        await asyncio.sleep(300)
        assert (heart.attempts, beats > 0, 1 < hook.attempts < 8) == (beats, True, True)

        hook.status = 200
        await asyncio.sleep(310)
        await stack.stop_manager()
        await stack.start_manager()
        await asyncio.sleep(30)
        assert (hook.told(), heart.attempts > beats) == ([("firing", "HostDown", "hq-2")], True)

        async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", port):
            await asyncio.sleep(60)
            await stack.stop_manager()
        assert hook.told()[1:] == [("resolved", "HostDown", "hq-2")]
        assert len({body["id"] for body in hook.bodies()}) == 1
    assert ("HTTP status 500" in caplog.text, "hidden" in caplog.text) == (True, False)


async def test_a_test_message_has_a_result_for_each_receiver_even_if_the_record_is_damaged(stack):
    with pytest.raises(FederateError, match="there is no receiver"):
        await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)
    head = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": SYSTEM_NAMESPACE}}
    await stack.api.create(CONFIG_MAPS, {**head, "data": {"incidents": "{", "test": "1"}})
    async with serving() as listener:
        closed = f"http://user:hidden@127.0.0.1:{free_port()}"
        await configure(stack.api, {"webhook": f"{listener.url}/hook", "alertmanager": closed, "mail": "x"})
        with pytest.raises(FederateError, match="did not respond"):
            await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)
        await stack.start_manager()

        errors = await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)

        await asyncio.sleep(30)
        assert (errors["webhook"], errors["alertmanager"]) == ("", "cannot connect to it")
        assert "the key must be" in errors["mail"]
        assert sorted(listener.told()) == [("firing", "ReceiverInvalid", "Receiver mail"), ("firing", "Test", "")]


async def test_commands_that_ask_for_a_test_message_together_each_get_a_result(stack):
    async def request_after(seconds):
        await asyncio.sleep(seconds)
        return await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)

    async with serving() as listener:
        await configure(stack.api, {"webhook": f"{listener.url}/hook"})
        await stack.start_manager()

        assert await asyncio.gather(*(request_after(number * 0.7) for number in range(20))) == [{"webhook": ""}] * 20
