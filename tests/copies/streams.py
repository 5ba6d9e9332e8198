"""Btrfs send streams that no kernel would write."""

import random
import struct

from cluster.kubelet.volumes.btrfs import frames

MAGIC = b"btrfs-stream\0\1\0\0\0"
SUBVOLUME, SNAPSHOT, FILE, DIRECTORY, LINK, RENAME, HARD_LINK, XATTR = 1, 2, 3, 4, 8, 9, 10, 13
WRITE, CLONE, TRUNCATE, END = 15, 16, 17, 21
_KINDS = {"uuid": 1, "size": 4, "mode": 5, "uid": 6, "gid": 7, "rdev": 8, "mtime": 10, "atime": 11, "name": 13}
_KINDS |= {"value": 14, "path": 15, "to": 16, "link": 17, "offset": 18, "data": 19}
_KINDS |= {"source_uuid": 20, "source": 22, "source_offset": 23, "length": 24}


def command(number, **attributes):
    body = b""
    for key, value in attributes.items():
        data = (
            struct.pack("<Q", value) if isinstance(value, int) else value.encode() if isinstance(value, str) else value
        )
        body += struct.pack("<HH", _KINDS[key], len(data)) + data
    return struct.pack("<IHI", len(body), number, 0) + body


def stream_of(commands, has_base=False):
    return MAGIC + b"".join(
        (command(SNAPSHOT if has_base else SUBVOLUME, path="..", uuid="u"), *commands, command(END))
    )


async def framed(stream, key, name, base="", base_id=""):
    writer = frames.Writer(key, name, base)
    copy = b'{"name": "../x", "id": "%s", "time": "2026-01-01T00:00:00Z"}' % (b"0" * 32)
    yield writer.frame(b'{"copy": %s, "base_id": "%s"}' % (copy, base_id.encode()))
    for start in range(0, len(stream), frames.MAX_BYTES):
        yield writer.frame(stream[start : start + frames.MAX_BYTES])
    yield writer.frame(b"")


def clone(path, offset, source, source_offset, length, source_uuid="u"):
    where = {"source": source, "source_offset": source_offset, "source_uuid": source_uuid}
    return command(CLONE, path=path, offset=offset, length=length, **where)


def doubling(times, shift=1):
    """Each clone doubles a file. The kernel rejects one that is shifted, so the receiver copies the data."""
    commands = [command(FILE, path="bomb"), command(WRITE, path="bomb", offset=0, data=b"x" * 4096)]
    sizes = [4096 << power for power in range(times)]
    return commands + [clone("bomb", size + shift, "bomb", shift, size - shift) for size in sizes]


def scattered(count):
    """Each byte takes a block."""
    writes = (command(WRITE, path="thin", offset=8192 * number, data="x") for number in range(count))
    return [command(FILE, path="thin"), *writes]


def random_stream(seed, outside, has_base=False):
    """Mostly valid commands, so that the receiver gets far, and then damage. `outside` is a foreign file."""
    draw = random.Random(seed)
    files, directories, commands = ["f"], [""], [command(FILE, path="f")]

    def number():
        return draw.choice([0, 1, 4096, 4097, 2**20, draw.randrange(2**16), draw.randrange(2**33)])

    def new(known):
        known.append(name := f"{draw.choice(directories)}{len(commands)}".ljust(draw.choice([1, 200]), "n"))
        return name

    def valid():
        match draw.randrange(10):
            case 0:
                return [command(FILE, path=new(files))]
            case 1:
                directories.append(f"{(name := new([]))}/")
                return [command(DIRECTORY, path=name)]
            case 2:
                return [command(HARD_LINK, link=draw.choice(files), path=new(files))]
            case 3:
                name = draw.choice(["user.a", "trusted.b", "security.selinux", "btrfs.compression"])
                return [command(XATTR, path=draw.choice(files), name=name, value=draw.randbytes(draw.randrange(999)))]
            case 4:
                return [command(TRUNCATE, path=draw.choice(files), size=number())]
            case 5 | 6:
                size, source, target = number() + 1, draw.choice(files), new(files)
                grow = [command(FILE, path=target), command(TRUNCATE, path=source, size=size)]
                return [*grow, clone(target, number(), source, 0, size)]
            case _:
                data = draw.choice([draw.randbytes, bytes])(draw.choice([1, 4096, 49152]))
                return [command(WRITE, path=draw.choice(files), offset=number(), data=data)]

    def hostile():
        paths = [*files, "", ".", "..", "l", "l/x", "a//b", "a\0", "n" * 300, str(outside), "../" * 20 + str(outside)]
        numbers = [number(), 2**31, 2**63 - 1, 2**63, 2**64 - 1, b"", b"\xff" * 40]
        attributes = {
            key: draw.choice(paths if key in ("path", "to", "link", "source", "name") else numbers)
            for key in _KINDS
            if draw.random() < 0.95
        }
        attributes |= {key: draw.randbytes(12) for key in ("atime", "mtime")}
        return [command(draw.randrange(24), **attributes)]

    commands.append(command(LINK, path="l", link=draw.choice([str(outside), str(outside.parent)])))
    for _ in range(draw.randrange(40)):
        commands += valid()
    match draw.randrange(8):
        case 0:
            commands += doubling(draw.randrange(14), draw.randrange(2))
        case 1:
            commands += scattered(draw.randrange(3000))
        case 2 | 3 | 4:
            commands += hostile() + hostile()
    stream = bytearray(stream_of(commands, has_base))
    for _ in range(draw.choice([0, 0, 0, 1, 5])):
        stream[draw.randrange(len(stream))] = draw.randrange(256)
    return bytes(stream[: draw.randrange(len(stream))] if draw.random() < 0.05 else stream)
