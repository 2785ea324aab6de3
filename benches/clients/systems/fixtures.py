"""Gives a cluster the data and the network of a row, when the first row needs them."""

import time

from row import Row

from systems.system import System

# The nodes' estimates of the round trip follow a change within this time.
SETTLING_S = 3


def provide(system: System, row: Row) -> None:
    if row.branch and row.branch not in system.branches:
        system.create(row)
        if row.preloaded:
            system.feeder(row, row.preloaded)()
        system.branches.add(row.branch)
    elif row.store == "queue" and system.waiting_jobs(row.branch) < row.preloaded:
        system.feeder(row, row.preloaded)()
    if system.round_trip_ms != row.round_trip_ms:
        system.set_round_trip(row.round_trip_ms)
        time.sleep(SETTLING_S)
        system.tidy()
