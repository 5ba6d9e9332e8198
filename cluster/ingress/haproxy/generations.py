"""
Store HAProxy configurations, each generation in its own directory.

Only a generation that HAProxy validates is activated, so a rejected one affects neither a running nor a restarting
HAProxy.
"""

import asyncio
import contextlib
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.ingress.haproxy.configuration import Configuration, Line, render_lines
from cluster.ingress.haproxy.quoting import HERE
from cluster.ingress.limits import shortened
from cluster.ingress.routes import Endpoint, Owner, ServicePort
from cluster.process.atomic_file import write_atomically

MAIN = "haproxy.cfg"
"""The active configuration file, next to the generation directories."""
CHECK_TIMEOUT = 120.0  # seconds for HAProxy to check a configuration
_LINE_NUMBER = re.compile(r"/haproxy\.cfg:(\d{1,9})\]")
_CERTIFICATE = re.compile(r"certificates/([\w.-]+)\.pem")

Endpoints = Mapping[ServicePort, tuple[Endpoint, ...]]


@dataclass(frozen=True, slots=True)
class Invalid:
    """The result of a failed HAProxy configuration check."""

    said: str
    owners: Mapping[Owner, str]
    """Owners of the rejected lines, with the error for each."""
    certificates: frozenset[str]
    """Rejected certificates, as file names without `.pem`."""


def read_errors(output: str, lines: Sequence[Line]) -> Invalid:
    """
    Attribute HAProxy's alerts to the owners of the rejected lines.

    An alert names its line first and may then quote user input, which must not shift the blame to anyone else.
    """
    alerts = [line for line in output.split("\n") if line.startswith("[ALERT]")]
    owners: dict[Owner, str] = {}
    certificates: set[str] = set()
    for alert in alerts:
        match = _LINE_NUMBER.search(alert)
        if match is None or not 0 < int(match[1]) <= len(lines):
            continue
        if owner := lines[int(match[1]) - 1].owner:
            owners[owner] = shortened(alert[match.end() :].lstrip(" :"))
        else:
            certificates.update(_CERTIFICATE.findall(alert))
    return Invalid("\n".join(map(shortened, alerts)) or output, owners, frozenset(certificates))


class Generations:
    def __init__(self, folder: Path, binary: str) -> None:
        self._folder, self._binary = folder, binary
        numbers = [int(path.name) for path in folder.glob("*") if path.name.isdigit()]
        self._last = max(numbers, default=0)

    @property
    def main(self) -> Path:
        return self._folder / MAIN

    def make(self, config: Configuration, endpoints: Endpoints) -> "Generation":
        """Write all files of a configuration to a new directory."""
        self._last += 1
        generation = Generation(self._folder / str(self._last))
        generation.folder.joinpath("certificates").mkdir(parents=True, mode=0o700)
        generation.write(config, endpoints)
        return generation

    async def check(self, generation: "Generation") -> Invalid | None:
        """Return None if HAProxy accepts the generation. Otherwise delete its files and return the errors."""
        output = "not checked"
        try:
            output = await self._errors(generation.main)
        finally:
            if output:
                shutil.rmtree(generation.folder)
        if not output:
            return None
        return read_errors(output, generation.lines)

    async def has_valid(self) -> bool:
        """Return whether the active configuration exists and is valid."""
        return self.main.exists() and not await self._errors(self.main)

    async def _errors(self, configuration: Path) -> str:
        process = await asyncio.create_subprocess_exec(
            self._binary, "-c", "-f", str(configuration),
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        try:
            async with asyncio.timeout(CHECK_TIMEOUT):
                output = (await process.communicate())[0].decode(errors="replace")
        except TimeoutError:
            return f"HAProxy did not finish checking the configuration within {CHECK_TIMEOUT:g} s"
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
        return output or "HAProxy failed without output" if process.returncode else ""

    def discard(self, generation: "Generation") -> None:
        shutil.rmtree(generation.folder)

    def activate(self, generation: "Generation") -> None:
        write_atomically(self.main, generation.main.read_bytes(), mode=0o600)

    def delete_others(self, generation: "Generation") -> None:
        """Delete all other generations. Old workers have already read their files."""
        for folder in self._folder.glob("*"):
            if folder.name.isdigit() and folder != generation.folder:
                shutil.rmtree(folder)


class Generation:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.lines: list[Line] = []
        self._written: dict[str, int] = {}

    @property
    def name(self) -> str:
        """The name that `show info` reports."""
        return f"generation-{self.folder.name}"

    @property
    def main(self) -> Path:
        return self.folder / MAIN

    def write(self, config: Configuration, endpoints: Endpoints) -> None:
        folder = str(self.folder)
        for name, entries in config.maps.items():
            self._write(name, "".join(f"{key} {value}\n" for key, value in entries.items()))
        for name, text in config.lists.items():
            self._write(name, text.replace(HERE, folder))
        for name, pem in config.certificates.items():
            self._write(name, pem)
        self.lines = render_lines(config, endpoints, self.name)
        self._write(MAIN, "".join(f"{line.text}\n" for line in self.lines).replace(HERE, folder))

    def _write(self, name: str, text: str) -> None:
        """Write a file atomically. No fsync is needed, because an invalid configuration is regenerated at startup."""
        if self._written.get(name) != (digest := hash(text)):
            write_atomically(self.folder / name, text.encode(), durable=False)
            self._written[name] = digest
