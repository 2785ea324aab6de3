"""What a long check leaves for its reader: progress, differences, and the files of a failure."""

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

START = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - START:6.1f} {text}", flush=True)


class Tally:
    """Counts comparisons, and prints those that differ."""

    def __init__(self) -> None:
        self.count = self.differences = 0

    def equal(self, what: str, expected: object, found: object) -> None:
        self.count += 1
        if found != expected:
            self.differences += 1
            print(f"DIFFERS {what}: {found!r}, not {expected!r}", flush=True)

    def finish(self) -> None:
        if self.differences:
            raise SystemExit(f"{self.differences} of {self.count} comparisons differ")
        print(f"ok: {self.count} comparisons")


@contextmanager
def empty_directory(path: str | Path) -> Iterator[Path]:
    """The directory is kept after a failure, and with KEEP=1."""
    directory = Path(path).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise SystemExit(f"{directory} is not empty")
    yield directory
    if not os.environ.get("KEEP"):
        shutil.rmtree(directory)
