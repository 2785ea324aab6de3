"""Connects devices with TLS 1.2 to a node: `python3 tests/mqtt/tls/tls_devices.py PROGRAM [PORT]`.

It needs openssl, a C compiler and mbedTLS (Debian: libmbedtls-dev), and uses five ports from PORT on.
"""

import os
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

PATIENCE_S = 60
PASSWORD = "a password"
RSA = "TLS-ECDHE-RSA-WITH-AES-128-GCM-SHA256"
ECDSA = "TLS-ECDHE-ECDSA-WITH-AES-128-GCM-SHA256"


def run(*command: str | Path, directory: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=2 * PATIENCE_S)


def prepare(program: str, directory: Path) -> None:
    """Builds the device, and creates the cluster's certificates and the manual's RSA certificate."""
    (directory / "admin.password").write_text(PASSWORD)
    source = Path(__file__).resolve().parent / "device.c"
    libraries = ["-lmbedtls", "-lmbedx509", "-lmbedcrypto"]
    rsa = "-newkey rsa:2048 -noenc -days 820 -keyout rsa.key -out rsa.pem -subj /CN=localhost"
    commands: list[list[str]] = [
        ["cc", "-Wall", "-Wextra", "-o", "device", str(source), *libraries],
        [program, "cert", "ca", "--dir", "pki"],
        [program, "cert", "node", "n1", "--dir", "pki"],
        ["openssl", "req", "-x509", *rsa.split(), "-addext", "subjectAltName=DNS:localhost"],
    ]
    for command in commands:
        done = run(*command, directory=directory)
        assert done.returncode == 0, f"{command}: {done.stderr}"


class Devices(unittest.TestCase):
    program: str
    port: int
    directory: Path

    def start(self, **settings: str) -> None:
        """Starts a node with further settings, named as in variables."""
        data = Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.directory)))
        self.log = data / "node.log"
        keys = ["client_listen", "peer_listen", "http_listen", "web_listen", "mqtt_tls_listen"]
        settings |= {key: f"127.0.0.1:{self.port + offset}" for offset, key in enumerate(keys)}
        settings |= {"name": "n1", "dir": str(data / "data"), "security_admin_password_file": "admin.password"}
        settings |= {"tls_ca": "pki/ca.pem", "tls_certificate": "pki/n1.pem", "tls_key": "pki/n1.key"}
        environment = os.environ | {f"QUORATE_{key.upper()}": value for key, value in settings.items()}
        with self.log.open("w") as log:
            node = subprocess.Popen([self.program, "run"], env=environment, cwd=self.directory, stdout=log, stderr=log)
        self.enterContext(node)
        self.addCleanup(node.kill)
        self.until(lambda: "Q-411" in self.log.read_text() or node.poll() is not None)
        self.assertIsNone(node.poll(), self.log.read_text())

    def until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            self.assertLess(time.monotonic(), deadline, self.log.read_text())
            time.sleep(0.05)

    def device(self, authority: str, suite: str, record_bytes: int = 16384) -> str:
        """What the device prints."""
        arguments = [str(self.port + 4), authority, suite, str(record_bytes), "admin", PASSWORD]
        done = run("./device", *arguments, directory=self.directory)
        return (done.stdout + done.stderr).strip()

    def web_version(self, authority: str, version_max: ssl.TLSVersion) -> str | None:
        """The version of TLS with which the web port has served the console."""
        context = ssl.create_default_context(cafile=self.directory / authority)
        context.maximum_version = version_max
        with closing(HTTPSConnection("localhost", self.port + 3, context=context, timeout=PATIENCE_S)) as web:
            plain = socket.create_connection(("127.0.0.1", self.port + 3), PATIENCE_S)
            web.sock = context.wrap_socket(plain, server_hostname="localhost")
            version = web.sock.version()
            web.request("GET", "/")
            self.assertEqual(web.getresponse().status, 200)
            return version

    def refusals(self) -> list[str]:
        return [line for line in self.log.read_text().splitlines() if "Q-415" in line]

    def assert_logged(self, reason: str) -> None:
        self.until(lambda: any(reason in line and "127.0.0.1:" in line for line in self.refusals()))

    def test_refused_websocket_handshakes_are_logged(self) -> None:
        self.start()
        context = ssl.create_default_context(cafile=self.directory / "pki/ca.pem")
        upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
        upgrade |= {"Sec-WebSocket-Key": "A" * 22 + "==", "Sec-WebSocket-Protocol": "mqtt"}
        for path, headers in [("/ws", upgrade), ("/mqtt", upgrade | {"Origin": "https://other.example"})]:
            with closing(HTTPSConnection("127.0.0.1", self.port + 3, context=context, timeout=PATIENCE_S)) as web:
                web.request("GET", path, headers=headers)
                self.assertGreaterEqual(web.getresponse().status, 400)
        reasons = ["Q-416", "MQTT is at /mqtt", "add it to web.origins"]
        self.until(lambda: all(reason in self.log.read_text() for reason in reasons))

    def test_the_defaults_serve_tls_1_2_with_the_clusters_certificate(self) -> None:
        self.start()
        self.assertEqual(self.device("pki/ca.pem", ECDSA), f"TLSv1.2 {ECDSA}")
        self.assertEqual(self.device("pki/ca.pem", ECDSA, 1024), "a record is too long")
        self.assertEqual(self.web_version("pki/ca.pem", ssl.TLSVersion.TLSv1_2), "TLSv1.2")

    def test_records_are_as_small_as_the_setting_says(self) -> None:
        self.start(mqtt_tls_record_bytes="1024")
        self.assertEqual(self.device("pki/ca.pem", ECDSA, 1024), f"TLSv1.2 {ECDSA}")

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
        self.assertRegex(self.device("pki/ca.pem", ECDSA), "^handshake: ")
        self.assert_logged("mqtt.tls_version_min")
        with self.assertRaises(ssl.SSLError):
            self.web_version("pki/ca.pem", ssl.TLSVersion.TLSv1_2)
        self.assertEqual(self.web_version("pki/ca.pem", ssl.TLSVersion.TLSv1_3), "TLSv1.3")

    def test_failed_handshakes_are_logged_with_their_reason_at_a_limited_rate(self) -> None:
        self.start()
        begin = time.monotonic()
        # The check of a load balancer is no failure.
        socket.create_connection(("127.0.0.1", self.port + 4), PATIENCE_S).close()
        self.assertRegex(self.device("pki/ca.pem", RSA), "^handshake: ")
        self.assert_logged("may need an RSA certificate")
        self.assertEqual(len(self.refusals()), 1)
        self.assertRegex(self.device("rsa.pem", ECDSA), "^handshake: ")
        self.assert_logged("rejects the certificate")
        for _ in range(50):
            with socket.create_connection(("127.0.0.1", self.port + 4), PATIENCE_S) as plain:
                plain.sendall(b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x00\x00\x00")
                self.assertNotEqual(plain.recv(1), b"\x20")
        self.assert_logged("does not use TLS")
        self.assertEqual(self.device("pki/ca.pem", ECDSA), f"TLSv1.2 {ECDSA}")
        self.assertLessEqual(len(self.refusals()), 9 + time.monotonic() - begin)


def main(program: str, port: str = "22900") -> None:
    with tempfile.TemporaryDirectory(prefix="quorate-tls-") as directory:
        Devices.program, Devices.port, Devices.directory = os.path.abspath(program), int(port), Path(directory)
        prepare(Devices.program, Devices.directory)
        unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
