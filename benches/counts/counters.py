"""The kernel's counters for running processes: trace points, probes on functions, and the files in /proc."""

import ctypes
import fcntl
import os
import platform
import re
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

TRACING = Path("/sys/kernel/tracing")
PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_TRACEPOINT = 2
PERF_FLAG_FD_CLOEXEC = 8
PERF_EVENT_IOC_SET_FILTER = 0x40082406
# The flag with which a counter includes the threads that its thread starts later.
INHERIT = 2
# The start of `struct perf_event_attr`: type, size, config, three fields for sampling, flags, two unused fields,
# config1 and config2.
ATTRIBUTES = struct.Struct("IIQ24xQ8xQQ")


class Counter:
    """A counter of perf_event_open(2), for one thread or for one processor."""

    def __init__(self, kind: int, config: tuple[int, int, int], thread: int = -1, processor: int = -1) -> None:
        flags = INHERIT if processor < 0 else 0
        attributes = ctypes.create_string_buffer(ATTRIBUTES.pack(kind, ATTRIBUTES.size, config[0], flags, *config[1:]))
        numbers = map(ctypes.c_long, (thread, processor, -1, PERF_FLAG_FD_CLOEXEC))
        self.file = ctypes.CDLL(None, use_errno=True).syscall(PERF_EVENT_OPEN[platform.machine()], attributes, *numbers)
        if self.file < 0:
            raise OSError(ctypes.get_errno(), f"perf_event_open: {os.strerror(ctypes.get_errno())}")

    def read(self) -> int:
        return struct.unpack("Q", os.read(self.file, 8))[0]

    def close(self) -> None:
        os.close(self.file)


def has_trace_point(event: str) -> bool:
    return (TRACING / "events" / event).exists()


def trace_point(event: str, thread: int) -> Counter:
    """Counts how often a thread passes a trace point, such as `raw_syscalls/sys_enter`."""
    number = int((TRACING / "events" / event / "id").read_text())
    return Counter(PERF_TYPE_TRACEPOINT, (number, 0, 0), thread=thread)


def tcp_writes(thread: int) -> Counter:
    """Counts a thread's successful writes to TCP sockets, by any system call. The trace point needs Linux 6.3."""
    counter = trace_point("sock/sock_send_length", thread)
    fcntl.ioctl(counter.file, PERF_EVENT_IOC_SET_FILTER, b"protocol == 6 && ret > 0\0")
    return counter


def tcp_bytes(process: int, direction: str) -> int:
    """The bytes that the open TCP sockets of a process have `sent` or `received`, without retransmissions."""
    lines = subprocess.check_output(["ss", "--tcp", "--info", "--processes", "--oneline"], text=True).splitlines()
    own = "".join(line for line in lines if f"pid={process}," in line)
    return sum(map(int, re.findall(rf"bytes_{'acked' if direction == 'sent' else direction}:(\d+)", own)))


def probes(program: Path, offset: int) -> list[Counter]:
    """Counts how often any process executes the instruction at this offset of the file, with one counter per processor."""
    kind = int(Path("/sys/bus/event_source/devices/uprobe/type").read_text())
    path = ctypes.create_string_buffer(bytes(program))
    config = (0, ctypes.addressof(path), offset)
    return [Counter(kind, config, processor=processor) for processor in os.sched_getaffinity(0)]


def functions(program: Path) -> dict[str, set[int]]:
    """The file offsets of a program's functions, by their names as the linker knows them."""
    headers = subprocess.check_output(["readelf", "--wide", "--segments", program], text=True)
    code = re.search(r"LOAD +(\w+) +(\w+) .* R E ", headers)
    shift = int(code[2], 16) - int(code[1], 16)
    found: dict[str, set[int]] = {}
    symbols = subprocess.check_output(["nm", "--no-sort", "--defined-only", program], text=True)
    for address, name in re.findall(r"^(\w+) [tT] (\S+)$", symbols, re.MULTILINE):
        found.setdefault(name, set()).add(int(address, 16) - shift)
    return found


def threads(process: int) -> Iterator[tuple[int, str, int]]:
    """The number and the name of each thread of a process, and how often the thread has slept."""
    for folder in Path(f"/proc/{process}/task").iterdir():
        try:
            status = dict(
                line.split(":\t", 1) for line in (folder / "status").read_text().splitlines() if ":\t" in line
            )
        except (FileNotFoundError, ProcessLookupError):
            continue
        yield int(folder.name), status["Name"], int(status["voluntary_ctxt_switches"])


def children(process: int) -> list[int]:
    files = Path(f"/proc/{process}/task").glob("*/children")
    return sorted(int(child) for file in files for child in file.read_text().split())


def datagrams() -> int:
    """The UDP datagrams and TCP segments that were sent in this network namespace."""
    lines = [line.split() for line in Path("/proc/net/snmp").read_text().splitlines()]
    fields = (field for names, values in zip(lines[::2], lines[1::2]) for field in zip(names, values))
    return sum(int(value) for name, value in fields if name in ("OutDatagrams", "OutSegs"))
