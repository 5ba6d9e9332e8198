"""The system call ioctl, for arguments of any size."""

import ctypes
import os
import sys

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
