"""The /logs endpoint: files inside the log directory only, and journal queries. Uses loopback connections."""

import os

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer, TestClient

from cluster.kubelet.server.node_logs import answer, journal_arguments


@pytest.fixture
async def get(tmp_path):
    folder = tmp_path / "log"
    (folder / "pods").mkdir(parents=True)
    (folder / "pods/<b> ü.log").write_text("<script>")
    (folder / "inside").symlink_to("pods/<b> ü.log")
    (tmp_path / "key").write_text("secret")
    (folder / "outside").symlink_to(tmp_path / "key")
    (folder / "circle").symlink_to("circle")
    os.mkfifo(folder / "pipe")

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        return await answer(request, request.path.split("/")[1:], may_query="off" not in request.query, folder=folder)

    async with TestClient(RawTestServer(handle)) as client:

        async def query(path: str) -> tuple[int, str, str]:
            async with client.get(path) as response:
                return response.status, response.content_type, await response.text()

        yield query


async def test_files_are_served_as_text_and_directories_listed(get) -> None:
    assert await get("/inside") == await get("/?query=/pods/<b> ü.log") == (200, "text/plain", "<script>")
    assert '<a href="pods/">pods/</a>' in (await get("/"))[2]
    listed = '<pre>\n<a href="%3Cb%3E%20%C3%BC.log">&lt;b&gt; ü.log</a>\n</pre>\n'
    assert await get("/pods/") == (200, "text/html", listed)


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/outside", 403),
        ("/?query=../key", 403),
        ("/pipe", 403),
        ("/circle", 404),
        ("/missing", 404),
        ("/a%00b", 404),
        ("/?query=/inside&tailLines=1", 406),
        ("/?query=/inside&query=kubelet", 406),
        ("/?query", 400),
        ("/?query=kubelet&off", 400),
    ],
)
async def test_invalid_requests_are_rejected(get, path, status) -> None:
    message, _, text = await get(path)
    assert message == status
    assert "secret" not in text


def test_options_map_to_journalctl_arguments() -> None:
    options = {"sinceTime": "1970-01-01T01:01:00+01:00", "tailLines": "3", "boot": "-1", "pattern": "--help"}
    assert journal_arguments(["kubelet", "etcd"], options)[3:] == [
        "--unit=kubelet", "--unit=etcd", "--since=@60", "--lines=3", "--boot=-1", "--grep=--help",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("units", "options", "named"),
    [
        (["kube*"], {}, "query"),
        (["a"] * 5, {}, "query"),
        (["a"], {"untilTime": "yesterday"}, "untilTime"),
        (["a"], {"tailLines": "-1"}, "tailLines"),
        (["a"], {"boot": "1"}, "boot"),
        (["a"], {"pattern": "\0"}, "pattern"),
    ],
)
def test_error_names_the_invalid_option(units, options, named) -> None:
    with pytest.raises(ValueError, match=f"^{named}: "):
        journal_arguments(units, options)
