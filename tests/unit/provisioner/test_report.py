"""The run report is complete, escaped, free of secrets, and self-contained."""

import asyncio
import datetime as dt
import html.parser
import json
import pathlib
from unittest import mock

import pytest
from click.testing import CliRunner

from inventory.model import HostSpec
from provisioner.actions.execute import execute
from provisioner.cli import provision
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import run_once
from provisioner.execution.fan_out import for_each
from provisioner.execution.ledger import Entry, Event, read_entries
from provisioner.progress import PlainProgress
from provisioner.report.page import render
from provisioner.report.runs import runs_in
from provisioner.state import ClusterHome


def entry(second: float, event: Event, *, run: str = "r1", **more: str) -> Entry:
    at = dt.datetime(2026, 1, 1, tzinfo=dt.UTC) + dt.timedelta(seconds=second)
    return Entry(at.isoformat(), run, "upgrade", event, **more)


STORY = [
    entry(0, "run-begun", what="upgrade to abc", why="eve@desk"),
    entry(1, "held-already", action="a/release", host="a", what="unpack the release"),
    entry(1, "begun", action="a/upgrade", host="a", what="install and restart"),
    entry(5, "done", action="a/upgrade", host="a", what="install and restart"),
    entry(5, "begun", action="b/upgrade", host="b", what="install and restart"),
    entry(8, "failed", action="b/upgrade", host="b", what="install and restart", why="no answer"),
    entry(9, "run-failed", what="upgrade to abc", why="b: no answer"),
    entry(20, "run-begun", run="r2", what="upgrade to abc", why="eve@desk"),
    entry(21, "begun", run="r2", action="b/upgrade", host="b", what="install and restart"),
]


def test_runs_steps_and_interruptions_are_distinguished() -> None:
    first, second = runs_in(STORY)

    assert [(step.action, step.outcome) for step in first.steps] == [
        ("a/release", "already done"),
        ("a/upgrade", "done"),
        ("b/upgrade", "failed"),
    ]
    assert (first.outcome, first.operator, first.hosts) == ("failed", "eve@desk", ["a", "b"])
    assert [step.action for step in first.changed] == ["a/upgrade"]
    assert (second.outcome, second.steps[0].outcome) == ("interrupted", "interrupted")


class Reader(html.parser.HTMLParser):
    """Collects the elements that a browser would fetch or run."""

    def __init__(self) -> None:
        super().__init__()
        self.asked: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        names = {name for name, _ in attrs}
        if tag in ("script", "img", "link", "iframe", "object", "form") or names & {"src", "href", "onload", "onclick"}:
            self.asked.append(tag)


@pytest.mark.parametrize(
    "hostile",
    ["<script>alert(1)</script>", '"><img src=x onerror=alert(1)>', "</style></title><script>", "' onload='x"],
)
def test_host_output_is_escaped(hostile: str) -> None:
    story = [
        entry(0, "run-begun", run=hostile, what=hostile, why=hostile),
        entry(1, "begun", run=hostile, action=hostile, host=hostile, what=hostile),
        entry(2, "failed", run=hostile, action=hostile, host=hostile, what=hostile, why=hostile),
    ]

    page = render(hostile, runs_in(story))

    reader = Reader()
    reader.feed(page)
    assert reader.asked == []
    assert hostile not in page


def test_secrets_are_redacted() -> None:
    secret = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJrdWJlcm5ldGVzIn0.c2lnbmF0dXJl"
    page = render("dev", runs_in([entry(0, "run-failed", what="x", why=f"token: {secret}")]))

    assert secret not in page
    assert "redacted" in page


async def join_nodes(home, work):
    builder = PlanBuilder("converge", "dev")
    builder.add(Action("Join nodes", "Join nodes"), run_once(work), phase="Join nodes")
    await execute(mock.Mock(home=home, progress=PlainProgress()), builder, "converge dev")


def test_the_command_writes_one_file(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "home"))
    folder = tmp_path / "home" / "clusters" / "dev"
    folder.mkdir(parents=True)
    (folder / "cluster.json").write_text(json.dumps({"provider": "local", "nodes": 1, "subnet": "10.89.0.0/24"}))
    home = ClusterHome(tmp_path / "home", "dev")
    asyncio.run(join_nodes(home, lambda: asyncio.sleep(0)))

    done = CliRunner().invoke(provision, ["diagnose", "dev", "--runs=20", "--output", str(tmp_path / "page.html")])

    assert done.exit_code == 0, done.stderr
    assert "Join nodes" in (tmp_path / "page.html").read_text()
    assert [record.event for record in read_entries(home.ledger)] == ["run-begun", "begun", "done", "run-ended"]
    rejected = CliRunner().invoke(provision, ["diagnose", "dev", "--runs=20", "--output", "/proc/no/page.html"])
    assert rejected.exit_code == 1
    assert "cannot write /proc/no/page.html" in rejected.stderr


async def test_phases_are_recorded_for_each_of_their_hosts(tmp_path):
    home = ClusterHome(tmp_path, "dev")
    hosts = [HostSpec(name=f"dev-{number}", address=f"127.0.0.{number}") for number in (1, 2)]

    async def start(host):
        if host.name == "dev-2":
            raise ProvisionError("cannot start", why="the disk is full", next_step="Free space.")

    with pytest.raises(ProvisionError):
        await join_nodes(home, lambda: for_each(hosts, start))

    [run] = runs_in(read_entries(home.ledger))
    assert [(step.host, step.outcome) for step in run.steps] == [("", "failed"), ("dev-1", "done"), ("dev-2", "failed")]
    assert "the disk is full" in run.steps[2].why
    assert "<span>dev-1</span>" in render("dev", [run])
