"""
One command on an SSH channel, without the text that the login prints. All methods block.

Input is sent only after the command has started, because until then the login's own programs could read it.
"""

import contextlib
import re
from collections.abc import Sequence
from typing import Any

from provisioner.transports.base import CHUNK_SIZE, CommandResult
from provisioner.transports.host_agent import RECORD_MARK
from provisioner.transports.login_shell import Marks, command_line, shown

START_TIMEOUT = 90.0
"""Seconds to open a channel, and for the login to start the command. sudo may query a directory service."""
_WINDOW_SIZE = 8 << 20  # bytes
_LONGEST_MARK = 64  # bytes


class NotStartedError(Exception):
    """The login ended or stalled before it ran the command. The message has what it printed."""

    def __init__(self, exit_code: int | None, printed: str) -> None:
        outcome = f"stalled for {START_TIMEOUT:g} s" if exit_code is None else f"ended with exit code {exit_code}"
        super().__init__(f'it {outcome} and printed "{printed}"' if printed else f"it {outcome} and printed nothing")
        self.exit_code = exit_code


def open_channel(connection: Any) -> Any:
    return connection.transport.open_session(window_size=_WINDOW_SIZE, timeout=START_TIMEOUT)


class Session:
    """Methods raise EOFError or OSError if the connection is lost, and TimeoutError after the channel's timeout."""

    def __init__(self, channel: Any, *, has_records: bool = False) -> None:
        """With `has_records`, the caller uses `read_records`. Otherwise the output arrives when the command ends."""
        self.channel = channel
        self._has_records = has_records
        self._marks = Marks()
        self._record_or_end = re.compile(b"%s(?P<size>..)|%s" % (RECORD_MARK, self._marks.end.pattern), re.DOTALL)
        self._received = bytearray()

    def start(
        self, argv: Sequence[str], *, become: Sequence[str] = (), password: str | None = None, has_input: bool = True
    ) -> None:
        """
        Start the command, and wait until it runs. Raises NotStartedError.

        Args:
            become: The prefix for becoming root.
            password: The line that `become` reads. Some versions of sudo-rs discard input that arrives with it.
            has_input: Without input, a program that the login starts in place of the command ends instead of waiting.
        """
        command, login = [*become, *self._marks.around(argv, collect=not self._has_records)], Marks()
        self.channel.settimeout(START_TIMEOUT)
        self.channel.exec_command(command_line(command if password is None else login.around(command)))
        if not has_input:
            self.channel.shutdown_write()
        if password is not None:
            self._skip_to_start(login)
            self.channel.sendall(f"{password}\n".encode())
        self._skip_to_start(self._marks)

    def read_records(self) -> bytes:
        """
        Return the next data that the command wrote with `host_agent.write_records`, or nothing when it has ended.

        Text between the records comes from processes that the login left in the background, and is dropped.
        """
        pieces: list[bytes] = []
        while True:
            found = self._record_or_end.search(self._received)
            if found and found["size"] is None:
                break
            if found and (end := found.end() + int.from_bytes(found["size"])) <= len(self._received):
                pieces.append(bytes(self._received[found.end() : end]))
                del self._received[:end]
            elif pieces:
                break
            else:
                del self._received[: 0 if found else -_LONGEST_MARK]
                self._receive()
        return b"".join(pieces)

    def finish(self) -> CommandResult:
        """End the command's input, and return its result. This does not wait for the login to end."""
        self.channel.shutdown_write()
        end = self._wait_for(self._marks.end)
        stderr = bytearray()
        while not self._marks.error_end.search(stderr) and (piece := self.channel.recv_stderr(CHUNK_SIZE)):
            stderr += piece
        self.channel.close()
        out, err = self._marks.output(bytes(self._received)), self._marks.error_output(bytes(stderr))
        return CommandResult(int(end[1]), out.decode(errors="replace"), err.decode(errors="replace"))

    def _skip_to_start(self, marks: Marks) -> None:
        try:
            del self._received[: self._wait_for(marks.start).end()]
        except TimeoutError:
            raise self._not_started(None) from None
        except EOFError:
            code = self.channel.recv_exit_status() if self.channel.status_event.wait(START_TIMEOUT) else -1
            if code == -1:
                raise  # the connection was lost, or a signal ended the login
            raise self._not_started(code) from None

    def _not_started(self, exit_code: int | None) -> NotStartedError:
        stderr = b""
        self.channel.settimeout(0)
        with contextlib.suppress(TimeoutError):  # there is none
            stderr = self.channel.recv_stderr(_WINDOW_SIZE)
        self.channel.close()
        return NotStartedError(exit_code, shown(bytes(self._received), stderr))

    def _wait_for(self, mark: re.Pattern[bytes]) -> re.Match[bytes]:
        searched = 0
        while not (found := mark.search(self._received, searched)):
            searched = max(0, len(self._received) - _LONGEST_MARK)
            self._receive()
        return found

    def _receive(self) -> None:
        if not (piece := self.channel.recv(CHUNK_SIZE)):
            raise EOFError("the connection ended")
        self._received += piece
