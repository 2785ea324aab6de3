"""A client process, which stays for all rows so that its compiler is warm.

A driver reads a row as one line of JSON, and prints {"start":true} when the timed part begins. It then prints its result:
`ops`, `seconds`, and optionally `p50`, `p99` and `note`. After another line of input, it cleans up and prints {"done":true}.
It prints {"error":…} instead of any of these if the row fails.
"""

import json
import queue
import subprocess
import threading
import time
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from row import Row

LINE_TIMEOUT_S = 60


def cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) names, because /proc counts only in steps of 10 ms."""
    return time.clock_gettime((~pid << 3) | 2)


class Driver:
    def __init__(self, command: list[str | Path], environment: dict[str, str], log: Path) -> None:
        self.log = log
        with log.open("w") as errors:
            pipe = subprocess.PIPE
            self.process = subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=errors, text=True)
        self.pid = self.process.pid
        # What this process has already run without timing.
        self.warmed: set[object] = set()
        self.compilers: list[Path] | None = None
        self.lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self.read_lines, daemon=True).start()

    def read_lines(self) -> None:
        for line in self.process.stdout:
            if line.startswith("{"):
                self.lines.put(line)
        self.lines.put(None)

    def begin(self, row: Row) -> None:
        print(json.dumps(asdict(row)), file=self.process.stdin, flush=True)

    def receive(self) -> dict[str, Any]:
        try:
            line = self.lines.get(timeout=LINE_TIMEOUT_S)
        except queue.Empty:
            raise RuntimeError(f"the driver has printed nothing for {LINE_TIMEOUT_S} s") from None
        if line is None:
            raise RuntimeError(f"the driver has ended: {self.log.read_text()[-1000:]}")
        fields: dict[str, Any] = json.loads(line)
        if "error" in fields:
            raise RuntimeError(fields["error"])
        return fields

    def finish(self) -> None:
        print("{}", file=self.process.stdin, flush=True)
        self.receive()

    def cpu_seconds(self) -> float:
        """Leaves out the compiler threads of a JVM, which cost a long-running program nothing."""
        if self.compilers is None:
            self.compilers = []
            for thread in Path(f"/proc/{self.pid}/task").iterdir():
                with suppress(OSError):
                    if "CompilerThre" in (thread / "comm").read_text():
                        self.compilers.append(thread / "schedstat")
        return cpu_seconds(self.pid) - sum(int(file.read_text().split()[0]) for file in self.compilers) / 1e9

    def resources(self) -> str:
        files, threads = (len(list(Path(f"/proc/{self.pid}/{name}").iterdir())) for name in ("fd", "task"))
        return f"{files} files, {threads} threads"

    def close(self, patience_s: float = 10) -> None:
        """Lets the driver end by itself first, so that a profiler in it can write its file."""
        with suppress(OSError, subprocess.TimeoutExpired):
            self.process.stdin.close()
            self.process.wait(patience_s)
        self.process.kill()
        self.process.wait()
