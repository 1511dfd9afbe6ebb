#!/usr/bin/env python3
"""Runs a command with the restrictions of a default Docker container that matter to a broker.

    like_docker.py [--io-uring EPERM|ENOSYS|allowed] [--memlock-kib N] COMMAND [ARGUMENT …]

A seccomp filter refuses io_uring: with EPERM as Docker does, or with ENOSYS as Podman does. It also refuses the calls
for NUMA, tracing and clone3. The command may lock 64 KiB of memory, and root loses the capabilities that lift limits.
The command replaces this process, so signals reach it. Needs no privileges.
"""

import argparse
import ctypes
import errno
import os
import platform
import resource
import signal
import struct

# io_uring_setup, io_uring_enter, io_uring_register, and clone3: the same numbers on every architecture.
IO_URING, CLONE3 = (425, 426, 427), 435
# mbind, set_mempolicy, get_mempolicy, migrate_pages, move_pages, perf_event_open, bpf, userfaultfd.
OTHERS = {
    "x86_64": (237, 238, 239, 256, 279, 298, 321, 323),
    "aarch64": (235, 237, 236, 238, 239, 241, 280, 282),
}
# CAP_IPC_LOCK, CAP_SYS_ADMIN, CAP_SYS_NICE, CAP_SYS_RESOURCE.
CAPABILITIES = (14, 21, 23, 24)

PR_SET_SECCOMP, PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 24, 38, 2
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
SECCOMP_RET_ERRNO, SECCOMP_RET_ALLOW = 0x0005_0000, 0x7FFF_0000


def prctl(*arguments: int) -> None:
    padded = (*arguments, 0, 0, 0, 0)[:5]
    if ctypes.CDLL(None, use_errno=True).prctl(*map(ctypes.c_ulong, padded)) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"prctl {arguments[0]}: {os.strerror(code)}")


def refuse(errors: dict[int, int]) -> None:
    """From now on, each of these system calls fails with its error number."""
    # The number of the call is the first word of what a filter sees.
    program = [(LOAD_WORD, 0, 0, 0)]
    for call, error in errors.items():
        program += [(JUMP_IF_EQUAL, 0, 1, call), (RETURN, 0, 0, SECCOMP_RET_ERRNO | error)]
    program.append((RETURN, 0, 0, SECCOMP_RET_ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in program))
    header = ctypes.create_string_buffer(struct.pack("HP", len(program), ctypes.addressof(code)))
    prctl(PR_SET_NO_NEW_PRIVS, 1)
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(header))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--io-uring", choices=["EPERM", "ENOSYS", "allowed"], default="EPERM")
    parser.add_argument("--memlock-kib", type=int, default=64)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if not options.command:
        parser.error("name a command")
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (options.memlock_kib << 10,) * 2)
    if os.geteuid() == 0:
        for capability in CAPABILITIES:
            prctl(PR_CAPBSET_DROP, capability)
    errors = dict.fromkeys(OTHERS.get(platform.machine(), ()), errno.EPERM) | {CLONE3: errno.ENOSYS}
    if options.io_uring != "allowed":
        errors |= dict.fromkeys(IO_URING, getattr(errno, options.io_uring))
    refuse(errors)
    # Python ignores these two, and the command would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvp(options.command[0], options.command)


if __name__ == "__main__":
    main()
