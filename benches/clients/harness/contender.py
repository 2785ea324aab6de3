"""One side of the comparison: a cluster and its drivers, each of which starts when a row first needs it."""

import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from row import Row
from systems.fixtures import provide
from systems.system import PASSWORD, System
from systems.values import with_noise

from harness.driver import Driver
from harness.libraries import Libraries
from harness.rows import BURYING

# Starts a cluster in a folder, with or without relays.
Starter = Callable[[Path, ExitStack, bool], System]


class Contender:
    def __init__(self, title: str, start: Starter, libraries: Libraries, folder: Path, is_mixed: bool = False) -> None:
        self.title, self.start, self.libraries, self.folder, self.is_mixed = title, start, libraries, folder, is_mixed
        self.system: System | None = None
        self.stack = ExitStack()
        self.is_relayed = False
        self.drivers: dict[str, Driver] = {}

    def prepare(self, row: Row) -> tuple[System, Row]:
        """Returns the cluster with the row's data, and the row with everything that a driver needs."""
        is_relayed = row.round_trip_ms > 0
        if row.fresh or is_relayed != self.is_relayed:
            self.stop_cluster()
        if not self.system:
            home = Path(self.stack.enter_context(tempfile.TemporaryDirectory(dir=self.folder)))
            self.system, self.is_relayed = self.start(home, self.stack, is_relayed), is_relayed
        system, row = self.system, with_noise(row, self.folder, self.is_mixed)
        must_bury = row.branch == "quiet" and row.branch not in system.branches
        provide(system, row)
        if must_bury:
            system.feeder(self.prepare(BURYING)[1], BURYING.count)()
        return system, replace(row, urls=system.urls(), password=PASSWORD, tokens=system.tokens(row.users))

    def driver(self, interface: str, system: System) -> Driver:
        if interface not in self.drivers:
            command, log = self.libraries.command(interface, system.name), f"{self.title}-{interface}.log"
            self.drivers[interface] = Driver(command, self.libraries.environment(), self.folder / log)
        return self.drivers[interface]

    def discard_driver(self, interface: str) -> None:
        if driver := self.drivers.pop(interface, None):
            driver.close(patience_s=0)

    def stop_cluster(self) -> None:
        self.system = None
        self.stack.close()

    def close(self) -> None:
        for driver in self.drivers.values():
            driver.close()
        self.stop_cluster()
