"""Ansible's ssh plugin, extended to drop the text that a login prints, and to work with any login shell."""

from typing import Any

from ansible.plugins.connection import ssh

from provisioner.transports.login_shell import Marks, command_line

DOCUMENTATION = ssh.DOCUMENTATION  # Ansible reads the plugin's options from it


class Connection(ssh.Connection):  # type: ignore[misc]
    _marks: Marks | None = None
    """The marks of the running command."""

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> tuple[int, bytes, bytes]:
        if sudoable and not cmd.startswith(f"{self._play_context.executable} -c "):
            # The command of a `raw` task is written for the login shell.
            code, stdout, stderr = super().exec_command(cmd, in_data, sudoable)
            return code, stdout, stderr
        self._marks = marks = Marks()
        try:
            code, stdout, stderr = super().exec_command(
                command_line(marks.around(["/bin/sh", "-c", cmd])), in_data, sudoable
            )
        finally:
            self._marks = None
        end = marks.end.search(stdout)
        # A login that has not run the command is a failure, even if it exits with 0.
        return int(end[1]) if end else code or 1, marks.output(stdout), marks.error_output(stderr)

    def _bare_run(self, *args: Any, **kwargs: Any) -> Any:
        """Make one attempt at a command."""
        self._started_streams: set[str] = set()
        return super()._bare_run(*args, **kwargs)

    def _examine_output(self, source: str, state: str, b_chunk: bytes, sudoable: bool) -> tuple[bytes, bytes]:
        """Look for sudo's messages only after the command has started, because a startup file may call sudo too."""
        skipped = b""
        if self._marks and source not in self._started_streams:
            start = (self._marks.start if source == "stdout" else self._marks.error_start).search(b_chunk)
            if not start:
                lines, newline, rest = b_chunk.rpartition(b"\n")
                return lines + newline, rest
            self._started_streams.add(source)
            skipped, b_chunk = b_chunk[: start.end()], b_chunk[start.end() :]
        output, rest = super()._examine_output(source, state, b_chunk, sudoable)
        return skipped + output, rest
