"""
Run a program that cannot open netlink sockets: `python -m tests.without_netlink PROGRAM ARGUMENT...`.

Chromium watches the host's addresses through netlink, and aborts its requests with ERR_NETWORK_CHANGED whenever they
change. Tests that start Pods change them all the time, and Chromium has no flag that turns this off.
"""

import ctypes
import errno
import os
import socket
import sys

_ALLOW, _FAIL, _EQUAL = 0x7FFF0000, 0x00050000, 4
"""SCMP_ACT_ALLOW, SCMP_ACT_ERRNO and SCMP_CMP_EQ of seccomp.h."""


class _Comparison(ctypes.Structure):
    _fields_ = [("arg", ctypes.c_uint), ("op", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64)]


def deny_netlink() -> None:
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(_ALLOW))
    call = seccomp.seccomp_syscall_resolve_name(b"socket")
    family = ctypes.byref(_Comparison(0, _EQUAL, socket.AF_NETLINK, 0))
    error = seccomp.seccomp_rule_add_array(rules, _FAIL | errno.EAFNOSUPPORT, call, 1, family)
    error = error or seccomp.seccomp_load(rules)
    if error:
        raise OSError(-error, os.strerror(-error))


if __name__ == "__main__":
    deny_netlink()
    os.execv(sys.argv[1], sys.argv[1:])
