"""Measures three nearly full nodes while one of them serves a crowd and another installs a snapshot."""

import asyncio
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

from crowds.nodes import MIB, AppCluster
from crowds.socket_queues import peak_mib_with_sockets
from crowds.transfers import FOLDERS, NOISE, PHASES, UPLOADS, Crowd, documents, large_value

MEMORY_MIB = 512
FILLER_BYTES = 30_000
# A short log soon makes a paused follower need a snapshot.
SETTINGS = {"limits_memory_bytes": f"{MEMORY_MIB}MiB", "log_segment_bytes": "16MiB", "log_retain_bytes": "16MiB"}
MISSED_MIB = 60


def fill(cluster: AppCluster) -> None:
    leader, _ = cluster.leadership()
    paths = ["firmware", *UPLOADS, *(path for folder in FOLDERS for path in documents(folder))]
    for path in paths:
        cluster.put(path, large_value(path), leader)
    cluster.until(lambda: cluster.metric("state_limit_bytes") > 0)
    limit = cluster.metric("state_limit_bytes")
    for number in range(int(0.9 * limit - len(paths) * MIB) // FILLER_BYTES):
        cluster.put(f"filler/{number}", NOISE[:FILLER_BYTES], leader)
    cluster.until(lambda: cluster.metric("state_bytes") >= 0.9 * limit)
    print(f"The state has {cluster.metric('state_bytes') / MIB:.0f} of {limit / MIB:.0f} MiB.")


def leave_behind(cluster: AppCluster, leader: str, follower: str) -> None:
    """Pauses a follower, and makes the leader purge entries that the follower lacks."""
    # The leader keeps its log for a follower that has not caught up since its last snapshot.
    cluster.put(UPLOADS[0], large_value("caught up"), follower)
    time.sleep(2)
    cluster.running[follower].send_signal(signal.SIGSTOP)
    # The leader keeps entries for a follower until it counts as lost.
    time.sleep(3)
    for number in range(MISSED_MIB):
        cluster.put(UPLOADS[0], large_value(str(number)), leader)
    cluster.run("cluster", "snapshot", cluster.as_user("admin", leader), f"--node={leader}")
    time.sleep(3)


@contextmanager
def noting(faults: list[str], step: str) -> Iterator[None]:
    """Records a failure, so that the phase still reports its peaks."""
    try:
        yield
    except (AssertionError, OSError) as error:
        faults.append(f"{step}: {str(error)[:1000]}")


def passes(cluster: AppCluster, name: str, at_follower: bool, quic_program: str) -> bool:
    leader, term = cluster.leadership()
    follower, late = cluster.others(leader)
    installed = cluster.metric("snapshots_installed_total", late)
    faults: list[str] = []

    def resume() -> None:
        cluster.running[late].send_signal(signal.SIGCONT)

    crowd, start = Crowd(cluster, follower if at_follower else leader, resume, quic_program), time.monotonic()
    with noting(faults, "pausing the follower"):
        leave_behind(cluster, leader, late)
    with peak_mib_with_sockets(cluster, crowd.node) as with_sockets, noting(faults, "transfers"):
        asyncio.run(PHASES[name](crowd))
    resume()
    for client in crowd.clients:
        client.close()
    with noting(faults, "installing the snapshot"):
        cluster.until(lambda: cluster.metric("snapshots_installed_total", late) > installed)
    with noting(faults, "catching up"):
        cluster.ready(late)

    peaks = [cluster.take_peak_mib(node) for node in (leader, follower, late)]
    if max(*peaks, with_sockets.result()) > MEMORY_MIB:
        faults.append(f"a node has used more than {MEMORY_MIB} MiB")
    if (now := cluster.leadership()) != (leader, term):
        faults.append(f"the leader and its term have changed from {(leader, term)} to {now}")
    retries = crowd.quic_retries + sum(client.retries for client in crowd.clients)
    reconnects = [client.reconnects for client in crowd.clients]
    figures = "leader {:.0f}, follower {:.0f}, installing follower {:.0f} MiB".format(*peaks)
    figures += f", serving node with its sockets {with_sockets.result():.0f} MiB"
    summary = f"{name} ({time.monotonic() - start:.0f} s): {figures}; {retries} retries"
    summary += f", {sum(reconnects)} reconnections, at most {max(reconnects, default=0)} of one client"
    print(f"{'FAILED' if faults else 'ok':6} {summary}", *faults, sep="\n       ", flush=True)
    return not faults


def failed_phases(cluster: AppCluster, names: list[str], at_follower: bool, quic_program: str) -> list[str]:
    """The peaks of the first phase include the filling of the state."""
    fill(cluster)
    return [name for name in names if not passes(cluster, name, at_follower, quic_program)]
