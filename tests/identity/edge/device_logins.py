"""Logs devices in with certificates: `python3 tests/identity/edge/device_logins.py PROGRAM [PORT]`.

It needs openssl and mosquitto-clients, and uses six ports from PORT on.
"""

import json
import socket
import ssl
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from edge_nodes import PASSWORD, started

from testkit import mqtt_packets as p
from testkit.cluster import Cluster
from testkit.waiting import PATIENCE_S

NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
CLIENT = "extendedKeyUsage=clientAuth"
CA = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign"
# The reason codes of CONNACK in MQTT 3.1.1, with which mosquitto_pub exits.
BAD_CREDENTIALS, NOT_AUTHORIZED = 4, 5
RULES = 'set "DEVICE" template "devices/{$Subject}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]'


class Devices(unittest.TestCase):
    nodes: Cluster

    def authority(self, name: str, is_trusted: bool = True) -> None:
        request = f"req -x509 {NEW_KEY} -keyout {name}.key -out {name}.pem -subj /CN={name} -days 30"
        self.nodes.run(*request.split(), "-addext", "keyUsage=critical,keyCertSign", program="openssl")
        if is_trusted:
            self.nodes.apply(self.trust(name, f"{name}.pem"))
            # The devices of two authorities must not share the branches of the template.
            self.addCleanup(self.nodes.attempt, "security", "apply", "-", stdin=f'remove authority "{name}"')

    def trust(self, name: str, *files: str) -> str:
        pem = "".join((self.nodes.directory / file).read_text() for file in files)
        return f'trust authority "{name}" certificate {json.dumps(pem)} roles ["DEVICE"]'

    def issue(self, name: str, issuer: str, extensions: str = CLIENT, days: int = 9, key: str = NEW_KEY) -> None:
        """Creates NAME.pem and NAME.key."""
        self.nodes.run(*f"req {key} -keyout {name}.key -out request -subj /CN={name}".split(), program="openssl")
        (self.nodes.directory / "extensions").write_text(extensions)
        signing = f"x509 -req -in request -CA {issuer}.pem -CAkey {issuer}.key -days {days} -out {name}.pem"
        self.nodes.run(*signing.split(), *(["-extfile", "extensions"] if extensions else []), program="openssl")

    def options(self, device: str | None) -> list[str]:
        shown = ["--cert", f"{device}.pem", "--key", f"{device}.key"] if device else []
        return ["-h", "127.0.0.1", "-p", str(self.nodes.port("mqtt_tls")), "--cafile", "ca.pem", *shown]

    def publish(self, device: str | None, *options: str) -> int:
        """Writes to the device's own topic, and returns the exit code."""
        message = ["-t", f"devices/{device}", "-m", "on", "-r", "-q", "1"]
        return self.nodes.attempt(*self.options(device), *message, *options, program="mosquitto_pub").returncode

    def assert_refused(self, device: str, cause: str) -> None:
        self.assertIn(self.publish(device), (BAD_CREDENTIALS, NOT_AUTHORIZED))
        self.nodes.until(lambda: self.nodes.has_logged("Q-500", cause))

    def test_a_device_logs_in_under_its_common_name_until_its_certificate_expires(self) -> None:
        self.authority("fleet")
        self.issue("pump", "fleet")
        self.assertEqual(self.publish("pump"), 0)
        self.assertEqual(self.publish("pump", "-u", "admin", "-V", "5"), 0)
        subscribe = ["mosquitto_sub", *self.options("pump"), "-t", "devices/pump", "-v"]
        with self.nodes.background("received", *subscribe) as received:
            self.nodes.until(lambda: "devices/pump on" in received.read_text())
            session = self.nodes.sessions("$Principal is 'fleet:pump'")[0]
        ends = (
            self.nodes.run("x509", "-in", "pump.pem", "-noout", "-enddate", program="openssl").strip().partition("=")[2]
        )
        self.assertEqual(session["roles"], ["DEVICE"])
        self.assertEqual(int(session["properties"]["$ExpiryTime"]), 1_000 * ssl.cert_time_to_seconds(ends))

    def test_tls_1_2_serves_a_device_with_an_rsa_key_and_an_intermediate_ca(self) -> None:
        self.authority("root")
        self.issue("factory", "root", CA)
        self.issue("valve", "factory", key="-newkey rsa:2048 -noenc")
        chain = [(self.nodes.directory / name).read_text() for name in ("valve.pem", "factory.pem")]
        (self.nodes.directory / "valve.pem").write_text("".join(chain))
        tls = ssl.create_default_context(cafile=self.nodes.directory / "ca.pem")
        tls.maximum_version = ssl.TLSVersion.TLSv1_2
        tls.load_cert_chain(self.nodes.directory / "valve.pem", self.nodes.directory / "valve.key")
        with tls.wrap_socket(socket.socket(), server_hostname="127.0.0.1") as device:
            device.settimeout(PATIENCE_S)
            device.connect(("127.0.0.1", self.nodes.port("mqtt_tls")))
            device.sendall(p.connect(version=4))
            self.assertEqual(device.recv(4), b"\x20\x02\x00\x00")
            self.assertEqual(len(self.nodes.sessions("$Principal is 'root:valve'")), 1)

    def test_a_password_works_with_any_certificate_or_none(self) -> None:
        self.authority("other")
        self.authority("former", is_trusted=False)
        self.issue("unknown", "former")
        self.issue("plain", "former", extensions="")
        self.issue("known", "other")
        for device in (None, "unknown", "plain", "known"):
            self.assertEqual(self.publish(device, "-u", "admin", "-P", PASSWORD), 0, device)
        self.assertEqual(self.publish("known", "-u", "admin", "-P", "wrong"), BAD_CREDENTIALS)
        self.assertEqual(self.publish(None), NOT_AUTHORIZED)

    def test_a_bad_certificate_is_refused_and_its_cause_is_logged(self) -> None:
        self.authority("strict")
        self.authority("foreign", is_trusted=False)
        self.issue("late", "strict", days=0)
        self.issue("server", "strict", "extendedKeyUsage=serverAuth")
        self.issue("mute", "strict", f"{CLIENT}\nkeyUsage=critical,keyAgreement")
        self.issue("signer", "strict", f"{CLIENT}\nkeyUsage=critical,digitalSignature")
        self.issue("outsider", "foreign")
        self.assert_refused("late", "has expired")
        self.assert_refused("server", "client authentication")
        self.assert_refused("mute", "lacks digitalSignature")
        self.assertEqual(self.publish("signer"), 0)
        self.assert_refused("outsider", "no trusted authority")

    def test_a_device_is_refused_after_its_revocation_or_the_removal_of_its_authority(self) -> None:
        self.authority("rented")
        for device in ("lost", "kept"):
            self.issue(device, "rented")
            self.assertEqual(self.publish(device), 0)
        self.nodes.run("security", "revoke", "rented:lost")
        self.assertIn(self.publish("lost"), (BAD_CREDENTIALS, NOT_AUTHORIZED))
        self.assertEqual(self.publish("kept"), 0)
        self.nodes.apply('remove authority "rented"')
        self.assertIn(self.publish("kept"), (BAD_CREDENTIALS, NOT_AUTHORIZED))

    def test_over_quic_a_device_with_the_name_of_a_node_or_principal_is_only_a_device(self) -> None:
        self.authority("lookalike")
        self.issue("n1", "lookalike", f"{CLIENT},serverAuth\nsubjectAltName=DNS:n1.node.quorate,DNS:node.quorate")
        self.issue("admin", "lookalike")
        for device in ("n1", "admin"):
            self.nodes.write_profile("device.toml", f'certificate = "{device}.pem"\nkey = "{device}.key"')
            write = ["topics", "--profile", "device.toml", "set", "--add", "string"]
            self.nodes.run(*write, f"devices/{device}", "on")
            self.assertNotEqual(self.nodes.attempt(*write, "devices/neighbour", "on").returncode, 0)

    def test_the_certificates_of_the_cluster_still_name_principals(self) -> None:
        self.authority("beside")
        self.nodes.run("cert", "client", "admin", "--dir", "own", "--ca", ".")
        self.nodes.write_profile("own.toml", 'certificate = "own/admin.pem"\nkey = "own/admin.key"')
        self.nodes.run("topics", "--profile", "own.toml", "set", "--add", "string", "anywhere", "on")

    def test_a_statement_with_a_private_key_or_without_a_ca_is_refused(self) -> None:
        self.authority("careless", is_trusted=False)
        self.issue("leaf", "careless")
        for files, reason in [(["careless.pem", "careless.key"], "private key"), (["leaf.pem"], "CA:TRUE")]:
            refused = self.nodes.attempt("security", "apply", "-", stdin=self.trust("bad", *files))
            self.assertNotEqual(refused.returncode, 0)
            self.assertIn(reason, refused.stderr)


def main(program: str, port: str = "22920") -> None:
    with started(program, int(port), 1, client_certificates="true") as nodes:
        nodes.apply(RULES)
        Devices.nodes = nodes
        unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
