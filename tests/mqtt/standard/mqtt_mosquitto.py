"""Starts Mosquitto, from Debian's package `mosquitto`, on loopback."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from testkit.waiting import PATIENCE_S, within


@contextmanager
def mosquitto(port: int, settings: str) -> Iterator[Path]:
    """Yields the path of its log output. It accepts anonymous clients, and stores nothing."""
    program = shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program, "this test needs the program mosquitto; `.ci/run tools` installs it"
    with tempfile.TemporaryDirectory(prefix="quorate-mosquitto-") as temporary:
        configuration, log = Path(temporary, "mosquitto.conf"), Path(temporary, "mosquitto.log")
        configuration.write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\n{settings}\n")
        command = [program, "-c", str(configuration)]
        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                is_over = within(PATIENCE_S, lambda: process.poll() is not None or " running" in log.read_text())
                assert is_over and process.poll() is None, log.read_text()
                yield log
            finally:
                process.kill()
