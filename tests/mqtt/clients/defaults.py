"""Tests that mqtt.js and a bridge of Mosquitto work with their default settings.

    QUORATE_MODULES=target/tools python3 tests/mqtt/clients/defaults.py PROGRAM

It needs the program `mosquitto`, and the package `mqtt` of npm in $QUORATE_MODULES. It starts one node itself.
"""

import argparse
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "standard"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from mqtt_mosquitto import mosquitto
from mqtt_nodes import started

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client, unique

PATIENCE_S = 60


class Side:
    """A client at one end of a bridge. It publishes and subscribes in one branch."""

    def __init__(self, port: int, branch: str, cleanup: ExitStack) -> None:
        self.branch, self.client = branch, Client(port)
        cleanup.callback(self.client.socket.close)
        self.client.socket.settimeout(PATIENCE_S)
        assert self.client.connect().reason == 0
        self.client.subscribe(f"{branch}/#", p.AS_PUBLISHED)
        # The last level and the retain flag of each message.
        self.received: list[tuple[str, bool]] = []

    def publish(self, name: str, retain: bool = False) -> None:
        self.client.publish(f"{self.branch}/{name}", name, qos=2, retain=retain)

    def wait_for(self, name: str) -> None:
        while name not in dict(self.received):
            found = self.client.message()
            assert found.topic == f"{self.branch}/{found.payload.decode()}", found
            self.received.append((found.payload.decode(), found.retain))


def check_bridge(node_port: int, site_port: int, topics: str) -> None:
    branch = unique()
    with ExitStack() as cleanup:
        cluster = Side(node_port, branch, cleanup)
        cluster.publish("earlier", retain=True)
        log = cleanup.enter_context(
            mosquitto(site_port, f"connection {branch}\naddress 127.0.0.1:{node_port}\ntopic {topics}")
        )
        try:
            site = Side(site_port, branch, cleanup)
            # From here on, the bridge is subscribed at both ends.
            site.wait_for("earlier")
            sent = [("earlier", True)]
            # Each message follows any echo of the previous one through the bridge, so the last two flush the echoes out.
            for sender, receiver, name, retain in [
                (site, cluster, "up", False),
                (cluster, site, "down", False),
                (site, cluster, "retained-up", True),
                (cluster, site, "retained-down", True),
                (site, cluster, "last-up", False),
                (cluster, site, "last-down", False),
            ]:
                sender.publish(name, retain)
                receiver.wait_for(name)
                sender.wait_for(name)
                sent.append((name, retain))
            for name, side, port in (("cluster", cluster, node_port), ("site", site, site_port)):
                assert side.received == sent, f"the {name} has received {side.received}"
                newcomer = Side(port, branch, cleanup)
                newcomer.publish(f"end-{name}")
                newcomer.wait_for(f"end-{name}")
                retained = sorted(it for it in newcomer.received if not it[0].startswith("end-"))
                assert retained == sorted(it for it in sent if it[1]), f"the {name} retains {retained}"
        except (AssertionError, EOFError, OSError):
            print(f"Mosquitto's log output:\n{log.read_text()}")
            raise
    print(f"a bridge with `topic {topics}` forwards each message once, with its retain flag")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--port", type=int, default=24200, help="the first of 11 free ports (default: %(default)s)")
    arguments = parser.parse_args()
    # The brokers are ended on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with started(arguments.program, arguments.port, 1) as nodes:
        script, web_port = Path(__file__).with_name("mqtt_js_bursts.mjs"), nodes.port("web")
        subprocess.run(["node", str(script), str(nodes.port("mqtt")), str(web_port)], check=True, timeout=300)
        for topics in ("# both", "# both 2"):
            check_bridge(nodes.port("mqtt"), arguments.port + 10, topics)


if __name__ == "__main__":
    main()
