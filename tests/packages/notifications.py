"""A node reports to systemd that it is ready when /ready does, and not before. Needs a network namespace."""

import socket
import sys
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from testkit.cluster import Cluster


def start(stack: ExitStack, cluster: Cluster, name: str) -> socket.socket:
    """Starts a node, and gives the socket of its notifications."""
    listener = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    listener.bind(str(cluster.directory / f"{name}.socket"))
    cluster.variables[name]["NOTIFY_SOCKET"] = listener.getsockname()
    cluster.start(name)
    return listener


def receives(listener: socket.socket, text: str, seconds: float = 60) -> bool:
    listener.settimeout(seconds)
    try:
        while text not in listener.recv(4096).decode():
            pass
    except TimeoutError:
        return False
    return True


def main(program: str) -> None:
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster.temporary(program, 7400, 2))
        cluster.create()
        listener = start(stack, cluster, "n1")
        assert receives(listener, "STATUS=starting")
        assert not receives(listener, "READY=1", seconds=2), "ready without a quorum"

        start(stack, cluster, "n2")
        assert receives(listener, "READY=1")
        assert cluster.is_ready("n1", timeout=10)

        cluster.kill("n2")
        assert receives(listener, "STATUS=not ready: inquorate")
        cluster.running["n1"].terminate()
        assert receives(listener, "STOPPING=1")
        assert cluster.running["n1"].wait(60) == 0
    print("notifications: passed")


if __name__ == "__main__":
    main(sys.argv[1])
