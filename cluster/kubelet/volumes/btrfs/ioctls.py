"""
The system call ioctl, for arguments of any size.

`python ioctls.py DESCRIPTOR REQUEST HEX` makes one request for mover.py, and exits with its error number.
"""

import ctypes
import errno
import os
import sys
import threading

_libc = ctypes.CDLL(None, use_errno=True)


def ioctl(descriptor: int, request: int, arguments: bytearray) -> int:
    """
    Make a request whose `arguments` the kernel may change, and return its result. Blocking. Raises OSError.

    For more than 1024 bytes, `fcntl.ioctl` keeps the interpreter's lock. A snapshot can wait for the disk for seconds,
    and the kubelet could then neither renew a lease nor run a probe.
    """
    sys.audit("fcntl.ioctl", descriptor, request, arguments)
    result: int = _libc.ioctl(descriptor, ctypes.c_ulong(request), ctypes.byref(ctypes.c_char.from_buffer(arguments)))
    if result < 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
    return result


def _exit_with_parent() -> None:
    os.read(0, 1)
    os._exit(errno.ECANCELED)


def _main(descriptor: str, request: str, arguments: str) -> int | None:
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    try:
        has_failed = ioctl(int(descriptor), int(request), bytearray.fromhex(arguments))
    except OSError as error:
        return error.errno
    return errno.EBUSY if has_failed else 0  # Btrfs has error numbers of its own


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
