"""Connects devices with TLS 1.2 to a node: `python3 tests/mqtt/tls/tls_devices.py PROGRAM [PORT]`.

It needs openssl, a C compiler and mbedTLS (Debian: libmbedtls-dev), and uses six ports from PORT on.
"""

import socket
import ssl
import sys
import time
import unittest
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from testkit import mqtt_packets as p
from testkit.cluster import Cluster
from testkit.waiting import PATIENCE_S

PASSWORD = "a password"
RSA = "TLS-ECDHE-RSA-WITH-AES-128-GCM-SHA256"
ECDSA = "TLS-ECDHE-ECDSA-WITH-AES-128-GCM-SHA256"


def prepare(node: Cluster) -> None:
    """Builds the device, and creates the cluster's certificates and the manual's RSA certificate."""
    node.create(password=PASSWORD)
    source = Path(__file__).resolve().parent / "device.c"
    node.run("-Wall", "-Wextra", "-o", "device", source, "-lmbedtls", "-lmbedx509", "-lmbedcrypto", program="cc")
    rsa = "-newkey rsa:2048 -noenc -days 820 -keyout rsa.key -out rsa.pem -subj /CN=localhost"
    node.run("req", "-x509", *rsa.split(), "-addext", "subjectAltName=DNS:localhost", program="openssl")


class Devices(unittest.TestCase):
    node: Cluster

    def start(self, **settings: str) -> None:
        """Starts a new node with further settings, named as in variables."""
        node = self.enterContext(self.node)
        node.erase_data()
        (node.directory / "n1/node.log").write_text("")
        node.variables.clear()
        node.configure(**{"web_plain": "false", "mqtt_tls_listen": node.address("mqtt_tls")} | settings)
        node.start()
        node.ready()

    def device(self, authority: str, suite: str, record_bytes: int = 16384) -> str:
        """What the device prints."""
        arguments = [str(self.node.port("mqtt_tls")), authority, suite, str(record_bytes), "admin", PASSWORD]
        done = self.node.attempt(*arguments, program="./device")
        return (done.stdout + done.stderr).strip()

    def web_version(self, authority: str, version_max: ssl.TLSVersion) -> str | None:
        """The version of TLS with which the web port has served the console."""
        context = ssl.create_default_context(cafile=self.node.directory / authority)
        context.maximum_version = version_max
        with closing(HTTPSConnection("localhost", self.node.port("web"), context=context, timeout=PATIENCE_S)) as web:
            plain = socket.create_connection(("127.0.0.1", self.node.port("web")), PATIENCE_S)
            web.sock = context.wrap_socket(plain, server_hostname="localhost")
            version = web.sock.version()
            web.request("GET", "/")
            self.assertEqual(web.getresponse().status, 200)
            return version

    def refusals(self) -> list[str]:
        return [line for line in self.node.log().splitlines() if "Q-415" in line]

    def assert_logged(self, reason: str) -> None:
        self.node.until(lambda: any(reason in line and "127.0.0.1:" in line for line in self.refusals()))

    def test_refused_websocket_handshakes_are_logged(self) -> None:
        self.start()
        context = ssl.create_default_context(cafile=self.node.directory / "ca.pem")
        upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
        upgrade |= {"Sec-WebSocket-Key": "A" * 22 + "==", "Sec-WebSocket-Protocol": "mqtt"}
        for path, headers in [("/ws", upgrade), ("/mqtt", upgrade | {"Origin": "https://other.example"})]:
            with closing(
                HTTPSConnection("127.0.0.1", self.node.port("web"), context=context, timeout=PATIENCE_S)
            ) as web:
                web.request("GET", path, headers=headers)
                self.assertGreaterEqual(web.getresponse().status, 400)
        reasons = ["Q-416", "MQTT is at /mqtt", "add it to web.origins"]
        self.node.until(lambda: all(reason in self.node.log() for reason in reasons))

    def test_the_defaults_serve_tls_1_2_with_the_clusters_certificate(self) -> None:
        self.start()
        self.assertEqual(self.device("ca.pem", ECDSA), f"TLSv1.2 {ECDSA}")
        self.assertEqual(self.device("ca.pem", ECDSA, 1024), "a record is too long")
        self.assertEqual(self.web_version("ca.pem", ssl.TLSVersion.TLSv1_2), "TLSv1.2")

    def test_records_are_as_small_as_the_setting_says(self) -> None:
        self.start(mqtt_tls_record_bytes="1024")
        self.assertEqual(self.device("ca.pem", ECDSA, 1024), f"TLSv1.2 {ECDSA}")

    def test_an_rsa_certificate_serves_both_ports(self) -> None:
        self.start(web_certificate="rsa.pem", web_key="rsa.key", mqtt_tls_record_bytes="2048")
        self.assertEqual(self.device("rsa.pem", RSA, 2048), f"TLSv1.2 {RSA}")
        self.assertEqual(self.web_version("rsa.pem", ssl.TLSVersion.TLSv1_2), "TLSv1.2")
        self.assertEqual(self.web_version("rsa.pem", ssl.TLSVersion.TLSv1_3), "TLSv1.3")

    def test_the_certificate_serves_mqtt_beside_a_plain_web_port(self) -> None:
        self.start(web_certificate="rsa.pem", web_key="rsa.key", web_plain="true")
        self.assertEqual(self.device("rsa.pem", RSA), f"TLSv1.2 {RSA}")

    def test_the_setting_can_require_tls_1_3(self) -> None:
        self.start(mqtt_tls_version_min="1.3")
        self.assertRegex(self.device("ca.pem", ECDSA), "^handshake: ")
        self.assert_logged("mqtt.tls_version_min")
        with self.assertRaises(ssl.SSLError):
            self.web_version("ca.pem", ssl.TLSVersion.TLSv1_2)
        self.assertEqual(self.web_version("ca.pem", ssl.TLSVersion.TLSv1_3), "TLSv1.3")

    def test_failed_handshakes_are_logged_with_their_reason_at_a_limited_rate(self) -> None:
        self.start()
        begin = time.monotonic()
        # The check of a load balancer is no failure.
        socket.create_connection(("127.0.0.1", self.node.port("mqtt_tls")), PATIENCE_S).close()
        self.assertRegex(self.device("ca.pem", RSA), "^handshake: ")
        self.assert_logged("may need an RSA certificate")
        self.assertEqual(len(self.refusals()), 1)
        self.assertRegex(self.device("rsa.pem", ECDSA), "^handshake: ")
        self.assert_logged("rejects the certificate")
        for _ in range(50):
            with socket.create_connection(("127.0.0.1", self.node.port("mqtt_tls")), PATIENCE_S) as plain:
                plain.sendall(p.connect(version=4))
                self.assertNotEqual(plain.recv(1), b"\x20")
        self.assert_logged("does not use TLS")
        self.assertEqual(self.device("ca.pem", ECDSA), f"TLSv1.2 {ECDSA}")
        self.assertLessEqual(len(self.refusals()), 9 + time.monotonic() - begin)


def main(program: str, port: str = "22900") -> None:
    with Cluster.temporary(program, int(port), 1) as Devices.node:
        prepare(Devices.node)
        unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
