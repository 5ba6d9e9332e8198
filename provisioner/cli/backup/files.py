"""`provision backup files` and `fetch`: read the files of a backup or a deletion without restoring it."""

import contextlib
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

import click
import msgspec
from rich.filesize import decimal

from cluster.cli_support import options
from cluster.client.rest import ApiClient
from cluster.data.applications.contents import ClaimSet
from cluster.data.backups.history.choice import Choice
from cluster.data.deletions.undo import find_deletion
from cluster.data.files.entries import Entry, Kind, clean_path
from cluster.data.files.in_backups import open_backup
from cluster.data.files.on_nodes import open_deletion
from cluster.data.files.reading import Source, fetch_file, list_files
from cluster.wording import format_columns
from provisioner.cli.backup import deletions
from provisioner.cli.backup.local_file import new_file, require_free
from provisioner.cli.backup.restore import parsed_time
from provisioner.cli.backup.target import SOURCE, Connection, Target, allow_only, connecting, targeting

T = TypeVar("T")
_LETTERS = {Kind.FILE: "-", Kind.DIRECTORY: "d", Kind.LINK: "l", Kind.OTHER: "?"}


def _path(_context: click.Context, _parameter: click.Parameter, text: str) -> str:
    try:
        return clean_path(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


_CHOICE = options.combined(
    (
        SOURCE,
        deletions.DELETION,
        click.option(
            "--backup", "chosen", default="", metavar="BACKUP", help="The backup to read, instead of the last good one."
        ),
        click.option(
            "--at",
            metavar="TIME",
            callback=parsed_time,
            help="Read the last good backup that has nothing from after this time or age, such as 14:05 or 10m.",
        ),
        click.option("--schedule", default="", metavar="NAME", help="Use only the backups of this BackupSchedule."),
        click.option("--origin", default="", help="Use only the backups with this origin."),
        click.option("--claim", default="", metavar="NAME", help="The claim to read, if there are several."),
    )
)


@click.command()
@_CHOICE
@click.option(
    "--path", default="/", show_default=True, callback=_path, help="The directory to list, from the claim's root."
)
@click.option("--recursive", is_flag=True, help="List the subdirectories too.")
def files(path: str, recursive: bool, **given: Any) -> None:
    """List the files that a backup or a deletion has of a claim. Nothing is restored or started."""
    with _connecting("cannot list the files", given) as target:
        source, entries = _read(target, given, lambda source: list_files(source, path, recursive=recursive))
        rows = [("MODE", "OWNER", "SIZE", "MODIFIED", "PATH"), *map(_row, entries)]
        target.print_result(
            *(format_columns(rows) if entries else [f"The directory {path} is empty."]),
            source=source.title,
            claim=source.claim,
            files=msgspec.to_builtins(entries),
        )


def _row(entry: Entry) -> tuple[str, ...]:
    mode, size = _LETTERS[entry.kind] + stat.filemode(entry.mode)[1:], decimal(entry.bytes) * (entry.kind is Kind.FILE)
    return mode, f"{entry.uid}:{entry.gid}", size, f"{entry.modified:%Y-%m-%d %H:%M:%S %Z}", entry.path


@click.command()
@_CHOICE
@click.option("--path", required=True, callback=_path, help="The file to fetch, from the claim's root.")
@click.option(
    "--output",
    "-o",
    type=click.Path(path_type=Path),
    default=".",
    help="The local file or directory to write to. The default is the current directory.",
)
@click.option("--overwrite", is_flag=True, help="Replace the local file if it exists.")
def fetch(path: str, output: Path, overwrite: bool, **given: Any) -> None:
    """Copy one file from a backup or a deletion to this machine. Nothing is restored or started."""
    if path == "/":
        raise click.UsageError("--path must name a file.")

    async def save(source: Source) -> Entry:
        with new_file(output, overwrite=overwrite) as file:
            return await fetch_file(source, path, file.write)

    with _connecting("cannot fetch the file", given) as target:
        output = output / PurePosixPath(path).name if output.is_dir() else output
        require_free(output, overwrite=overwrite)
        source, entry = _read(target, given, save)
        target.print_result(
            f"Saved {path} of {source.title} as {output} ({decimal(entry.bytes)}).",
            source=source.title,
            claim=source.claim,
            file=msgspec.to_builtins(entry),
            output=str(output),
        )


@contextlib.contextmanager
def _connecting(failure: str, given: dict[str, Any]) -> Iterator[Connection]:
    if given["chosen"] and given["at"]:
        raise click.UsageError("Specify either --backup or --at.")
    if given["deletion"] is not None:
        allow_only("with --deletion", "claim", "path", "recursive", "output", "overwrite")
    with (targeting if given["deletion"] is None else connecting)(failure, given) as target:
        yield target


def _read(target: Connection, given: dict[str, Any], action: Callable[[Source], Awaitable[T]]) -> tuple[Source, T]:
    async def read(client: ApiClient) -> tuple[Source, T]:
        async with _opened(client, target, given) as source:
            return source, await action(source)

    return target.run(read)


@contextlib.asynccontextmanager
async def _opened(client: ApiClient, target: Connection, given: dict[str, Any]) -> AsyncIterator[Source]:
    claim = given["claim"]
    if not isinstance(target, Target):
        kept = open_deletion(client, await find_deletion(client, target.namespace, given["deletion"]), claim)
        target.report(f"Reading claim {kept.claim} of {kept.title}")
        yield kept
        return
    choice = Choice(
        backup=given["chosen"],
        schedule=given["schedule"],
        origin=given["origin"],
        at=given["at"],
        claims=ClaimSet((claim,) if claim else ()),
        only_files=True,
    )
    async with open_backup(client, target.namespace, target.repository, choice, claim, target.image) as saved:
        time = saved.backup.source_of(saved.claim).time.astimezone()
        target.report(
            f"Reading claim {saved.claim} of {saved.title}, which has the data of {time:%Y-%m-%d %H:%M:%S %Z}"
        )
        yield saved
