"""A node reports to systemd that it is ready when /ready does, and not before. Needs a network namespace."""

import http.client
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path


def start(stack: ExitStack, program: str, work: Path, number: int) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Starts one of two nodes that create a cluster; gives it and the socket of its notifications."""
    name, host = f"n{number}", f"127.0.0.{number}"
    subprocess.check_output([program, "cert", "node", name, "--host", host, "--dir", work])
    settings = work / f"{name}.toml"
    settings.write_text(f"""
        name = "{name}"
        dir = "{name}"
        client.listen = "{host}:7400"
        peer.listen = "{host}:7401"
        http.listen = "{host}:7402"
        web.listen = "{host}:7403"
        cluster = {{ seeds = ["127.0.0.1-2:7401"], expect = 2 }}
        tls = {{ ca = "ca.pem", certificate = "{name}.pem", key = "{name}.key" }}
        telemetry.log_filter = "error"
    """)
    listener = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    listener.bind(str(work / f"{name}.socket"))
    environment = {"NOTIFY_SOCKET": listener.getsockname()}
    node = subprocess.Popen([program, "run", "--config", settings], env=environment, stdout=subprocess.DEVNULL)
    stack.enter_context(node)
    stack.callback(node.kill)
    return node, listener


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
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        subprocess.check_output([program, "cert", "ca", "--dir", work])
        first, listener = start(stack, program, work, 1)
        assert receives(listener, "STATUS=starting")
        assert not receives(listener, "READY=1", seconds=2), "ready without a quorum"

        second, _ = start(stack, program, work, 2)
        assert receives(listener, "READY=1")
        probe = http.client.HTTPConnection("127.0.0.1", 7402, timeout=10)
        probe.request("GET", "/ready")
        assert probe.getresponse().status == 200

        second.kill()
        assert receives(listener, "STATUS=not ready: inquorate")
        first.terminate()
        assert receives(listener, "STOPPING=1")
        assert first.wait(60) == 0
    print("notifications: passed")


if __name__ == "__main__":
    main(sys.argv[1])
