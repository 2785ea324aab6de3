"""What a running process uses, according to /proc."""

import os
from dataclasses import dataclass
from pathlib import Path

MIB = 1 << 20


@dataclass(frozen=True)
class Usage:
    """Resident memory in bytes, CPU time in seconds, and open files."""

    resident: int
    cpu: float
    files: int


def usage(process: int) -> Usage:
    folder = Path(f"/proc/{process}")
    status = dict(line.split(":", 1) for line in (folder / "status").read_text().splitlines())
    resident = int(status.get("VmRSS", "0").split()[0]) * 1024
    # The program's name can contain spaces, so the fields are counted from its closing parenthesis.
    user, system = (folder / "stat").read_text().rpartition(")")[2].split()[11:13]
    # Since Linux 6.2, the size of the folder `fd` is the number of its entries.
    return Usage(resident, (int(user) + int(system)) / os.sysconf("SC_CLK_TCK"), (folder / "fd").stat().st_size)


def machine_cpu() -> float:
    """The CPU seconds that all processes of the machine have used."""
    user, nice, system, _idle, _waiting, irq, soft_irq = Path("/proc/stat").read_text().split()[1:8]
    return sum(map(int, (user, nice, system, irq, soft_irq))) / os.sysconf("SC_CLK_TCK")
