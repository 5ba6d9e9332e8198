"""Runs `provision backup` against a simulated site."""

import contextlib
import os
import queue
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from unittest import mock

from click.testing import CliRunner

from provisioner.cli import frame
from provisioner.cli.backup import target
from provisioner.cli.backup.commands import backup
from tests.federations.simulated.backup_sites import DECLARED, KEYS, BackupSite
from tests.federations.simulated.data_sites import NAMESPACE


class _Terminal:
    """The module `sys` of a process whose input and output are a terminal."""

    def __getattr__(self, name):
        value = getattr(sys, name)
        return mock.Mock(wraps=value, isatty=lambda: True) if name in ("stdin", "stdout") else value


async def provision_backup(site: BackupSite, verb: str, *words: str, answer: str = "", code: int = 0) -> str:
    """Return the output. The command has a thread, and virtual time passes only while it waits for the site."""
    actions = queue.SimpleQueue()

    def run(_target, action):
        actions.put((action, result := Future()))
        return result.result()

    def confirm(*arguments, **options):
        with mock.patch.object(frame, "sys", _Terminal()) if answer else contextlib.nullcontext():
            frame.confirm(*arguments, **options)

    repository = [] if verb == "release" else ["--repository", DECLARED["url"]]
    arguments = [verb, "--kubeconfig", __file__, "--namespace", NAMESPACE, *repository, *words]
    with (
        mock.patch.object(target.Connection, "run", run),
        mock.patch.object(target, "load_kubeconfig"),
        mock.patch("provisioner.cli.backup.restore.confirm", confirm),
        mock.patch.dict(os.environ, dict.fromkeys(KEYS, "a")),
        ThreadPoolExecutor(1) as pool,
    ):
        command = pool.submit(CliRunner().invoke, backup, arguments, input=f"{answer}\n", catch_exceptions=False)
        command.add_done_callback(lambda _: actions.put(None))
        for action, result in iter(actions.get, None):
            try:
                result.set_result(await action(site.client))
            except BaseException as error:
                result.set_exception(error)
    assert command.result().exit_code == code, command.result().output
    return command.result().output
