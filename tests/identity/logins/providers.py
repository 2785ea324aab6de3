"""The rules of docs/secure/providers.md, with every address replaced by that of a mock."""

import asyncio
import json
import re
import socket
import ssl
import time
import unittest
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from crowds.clients import Mqtt, Refused, WebSocket
from crowds.nodes import AppCluster, started

from logins.certificates import certify, server_tls
from testkit import mqtt_packets
from testkit.issuer import Issuer
from testkit.provider import DISCOVERY, Provider, serving

PAGE = Path(__file__).resolve().parents[3] / "docs/secure/providers.md"
# For each provider of the page: the claims that differ from the usual ones, and the resulting subject.
FORMS: dict[str, tuple[dict[str, Any], str]] = {
    "Keycloak": ({"aud": ["account", "MOBILE"]}, "ann"),
    "Keycloak at an internal address": ({}, "ann"),
    "Auth0": ({"sub": "auth0|1"}, "auth0|1"),
    "Entra ID for many tenants": ({"tid": "TENANT_ID"}, "TENANT_ID:ann"),
    "Azure AD B2C": ({}, "ann"),
    "Cognito access tokens": ({"aud": None, "client_id": "CLIENT", "token_use": "access"}, "ann"),
    "Google": ({"iss": "accounts.google.com", "aud": "CLIENT"}, "ann"),
    "Okta": ({"sub": "ann+a@example.com", "uid": "00u1"}, "00u1"),
    "Clerk": ({"aud": None, "azp": "ORIGIN"}, "ann"),
    "Kubernetes": ({"aud": ["API"], "sub": "system:serviceaccount:a:b"}, "system:serviceaccount:a:b"),
    "SPIFFE": ({"iss": None, "sub": "spiffe://DOMAIN/a"}, "spiffe://DOMAIN/a"),
}


class Key(Issuer):
    """Signs a token for `ann` that lasts an hour, unless the claims say otherwise."""

    def __init__(self, cluster: AppCluster, name: str) -> None:
        super().__init__("urn:i", cluster.directory / f"{name}.key", "API", "rsa", name)

    def sign(self, claims: dict[str, Any], **header: str) -> str:
        usual = {"sub": "ann", "iat": time.time(), "exp": int(time.time()) + 3600}
        return super().sign(usual | claims, **{"typ": "JWT"} | header)


class Providers(unittest.TestCase):
    program: str
    port: int
    cluster: AppCluster
    mock: Provider
    key: Key

    @classmethod
    def setUpClass(cls) -> None:
        cluster = cls.cluster = cls.enterClassContext(started(cls.program, cls.port, 1, {}))
        certify(cluster, "root")
        cls.mock = cls.enterClassContext(serving(cls.port + 10, server_tls(cluster)))
        cls.key = Key(cluster, "first")
        (cluster.directory / "account").write_text("of-node\n")
        cluster.variables["n1"] |= {
            "SSL_CERT_FILE": "root.pem",
            "NO_PROXY": "127.0.0.1",
            "ISSUER_TOKEN_FILES": f"{cls.mock.origin}=account",
            "OTEL_EXPORTER_OTLP_HEADERS": "x-team=a,authorization=Bearer%20traces",
            "QUORATE_TELEMETRY_OTLP": f"{cls.mock.origin}/v1/traces",
            "QUORATE_TELEMETRY_TRACE_ONE_IN": "1",
            "QUORATE_CLIENT_PROXY_PROTOCOL": "127.0.0.2",
        }
        cluster.restart("n1")

    def setUp(self) -> None:
        self.mock.issuer, self.mock.keys = self.mock.origin, [self.key.public]
        self.addCleanup(self.cluster.attempt, "security", "apply", "-", stdin='remove issuer "i"')

    def trust(self, options: str = "", url: str = "urn:i", keys: Any = None, role: str = "USER") -> None:
        text = json.dumps(json.dumps({"keys": keys or [self.key.public]}))
        self.cluster.apply(f'trust issuer "i" url "{url}" audience "API" roles ["{role}"] keys {text} {options}')

    def token(self, alg: str = "RS256", typ: str = "JWT", **claims: Any) -> str:
        return self.key.sign(claims, alg=alg, typ=typ)

    def explain(self, token: str) -> Any:
        """Also checks that a login agrees."""
        cluster = self.cluster
        done = cluster.attempt("security", "explain-token", "-", "--json", stdin=token)
        self.assertTrue(done.stdout, done.stderr)
        report = json.loads(done.stdout)
        cluster.secrets["user"] = token
        status, answer = cluster.request("user", "GET", "/v1/topics/absent")
        self.assertEqual((done.returncode, status), (0, 404) if report["accepted"] else (1, 401), (report, answer))
        return report

    def verdict(self, token: str) -> str:
        report = self.explain(token)
        return report.get("principal") or report["reason"]

    def test_each_rule_of_the_manual_accepts_its_token(self) -> None:
        rules = dict(re.findall(r"(?m)^\| (.+?) \| `(url .+)` \|$", PAGE.read_text()))
        self.assertEqual(rules.keys(), FORMS.keys())
        for provider, (claims, subject) in FORMS.items():
            with self.subTest(provider):
                rule = rules[provider].replace("https://", f"{self.mock.origin}/")
                issuer = rule.split('"')[1].replace("{tenantid}", "TENANT_ID")
                self.mock.issuer = "no discovery" if "keys from" in rule else issuer
                self.cluster.apply(f'trust issuer "i" {rule}')
                claims = {"iss": issuer} | claims
                self.assertEqual(self.verdict(self.key.sign(claims)), f"i:{subject}")
                foreign = claims | {"aud": "other", "azp": "other", "client_id": "other"}
                self.assertFalse(self.explain(self.key.sign(foreign))["accepted"])

    def test_pasted_sets_and_all_rsa_algorithms(self) -> None:
        self.trust(keys=[self.key.public | {"use": use} for use in ("jwt-svid", "x509-svid", "enc")])
        for alg in ("RS384", "RS512", "PS384", "PS512"):
            self.assertEqual(self.verdict(self.token(alg)), "i:ann")

    def test_a_family_keeps_its_tenants_apart(self) -> None:
        own = Key(self.cluster, "of-a")
        keys = [self.key.public | {"issuer": "urn:{tenantid}"}, own.public | {"issuer": "urn:a"}]
        self.trust('tenant claim "/tid" require claim "/tid" value ["a" "b" "a:b"]', "urn:{tenantid}", keys)
        for key, issuer, tenant, expected in (
            (self.key, "a", "a", "i:a:ann"),
            (self.key, "b", "b", "i:b:ann"),
            (own, "a", "a", "i:a:ann"),
            (own, "b", "b", "signature"),
            (self.key, "a", "b", "not trusted"),
            (self.key, "a:b", "a:b", "not trusted"),
            (self.key, "{tenantid}", None, "not trusted"),
            (self.key, "c", "c", "requires"),
        ):
            self.assertIn(expected, self.verdict(key.sign({"iss": f"urn:{issuer}", "tid": tenant})))

    def test_faulty_rules_are_refused(self) -> None:
        url = f"{self.mock.origin}/{{tenantid}}"
        for options, problem in (
            ("", "needs `tenant claim`"),
            (f'tenant claim "/tid" keys from "{url}"', "one address"),
            ('type "a" type "b"', "repeated"),
            ("backdated 601 seconds", "1 to 600"),
            (f'require claim "/a" value {json.dumps([str(it) for it in range(1025)])}', "1024"),
        ):
            rule = f'trust issuer "i" url "{url}" audience "API" roles [] {options}'
            self.assertIn(problem, self.cluster.attempt("security", "check", "-", stdin=rule).stderr)

    def test_tokens_for_other_purposes_are_refused(self) -> None:
        self.trust()
        self.assertIn("(typ)", self.verdict(self.token(typ="logout+jwt")))
        self.assertIn(
            "(typ)", self.verdict(self.token(events={"http://schemas.openid.net/event/backchannel-logout": {}}))
        )
        self.assertIn("(cnf)", self.verdict(self.token(cnf={"jkt": "a"})))
        self.trust('type "at+jwt"')
        self.assertIn("(typ)", self.verdict(self.token()))
        self.assertEqual(self.verdict(self.token(typ="application/AT+JWT")), "i:ann")

    def test_a_backdated_token_is_accepted_right_after_a_revocation(self) -> None:
        self.trust("backdated 300 seconds")
        older = self.token(sub="bob", iat=time.time() - 300)
        self.cluster.run("security", "revoke", "i:bob")
        self.assertIn("revocation", self.verdict(older))
        self.assertEqual(self.verdict(self.token(sub="bob", iat=time.time() - 299)), "i:bob")

    def test_claims_are_mapped_or_reported(self) -> None:
        self.trust("""
            map issuer "i" claim "/organization" to list "Organizations"
            map issuer "i" claim "/groups" to list "Tenants" without prefix "/"
            map issuer "i" claim "/groups" to property "Group"
            map issuer "i" claim "https://app.example/roles" value "a" to roles ["A"]
            map issuer "i" claim "/https://app.example/roles" value "a" to roles ["B"]
            set "A" template "tenants/{$Each Tenants}" permissions [READ_TOPIC]""")
        claims = {"organization": {"acme": {"id": "1"}}, "groups": ["/acme"], "https://app.example/roles": ["a"]}
        token = self.key.sign(claims)
        report = self.explain(token)
        self.assertEqual((report["roles"], report["properties"]["Organizations"]), (["A", "USER"], '["acme"]'))
        self.assertIn(
            "may: [READ_TOPIC] at tenants/acme\n", self.cluster.run("security", "explain-token", "-", stdin=token)
        )
        for remedy in ("`to list`", "without the first slash"):
            self.assertIn(remedy, str(report["notes"]))
            self.cluster.until(lambda: self.cluster.has_logged("Q-502", remedy))
        as_user = ["security", self.cluster.as_user("user"), "explain-token", "-"]
        self.assertIn("VIEW_SECURITY", self.cluster.attempt(*as_user, stdin=token).stderr)

    def test_an_escaped_subject_can_publish_with_mqtt(self) -> None:
        self.trust(
            '\nset "NAMED" template "names/{$Escaped $Subject}" permissions [UPDATE_TOPIC MODIFY_TOPIC]', role="NAMED"
        )
        self.cluster.secrets["user"] = self.token(sub="a/ann+a@example.com")

        async def publish() -> None:
            with closing(await Mqtt(self.cluster, "user").log_in()) as device:
                await device.publish("names/a%2Fann%2Ba@example.com", b"1")
                with self.assertRaises(Refused):
                    await device.publish("names/a", b"1")

        asyncio.run(publish())

    def test_a_withdrawn_key_ends_its_sessions(self) -> None:
        cluster, leaked = self.cluster, Key(self.cluster, "leaked")
        self.mock.keys.append(leaked.public)
        rule = f'trust issuer "i" url "{self.mock.origin}" audience "API" roles ["USER"]'
        cluster.apply(rule)
        for name, key in (("ann", self.key), ("eve", leaked)):
            cluster.secrets[name] = key.sign({"iss": self.mock.origin, "sub": name})
            self.assertEqual(self.verdict(cluster.secrets[name]), f"i:{name}")
            self.enterContext(closing(asyncio.run(WebSocket(cluster, name).log_in(reconnect_timeout_ms=120_000))))
        self.mock.keys.pop()
        cluster.apply(rule)
        cluster.until(lambda: not cluster.sessions("$Principal is 'i:eve'"))
        self.assertTrue(cluster.sessions("$Principal is 'i:ann' and $Client is 'crowds'"))
        self.assertIn("(kid)", self.verdict(cluster.secrets["eve"]))

    def test_the_credentials_of_the_node_go_only_to_their_server(self) -> None:
        with serving(self.port + 11, server_tls(self.cluster)) as other:
            other.keys_url = f"{self.mock.origin}/foreign"
            for issuer in (self.mock.origin, other.origin):
                self.cluster.apply(f'trust issuer "i" url "{issuer}" audience "API" roles ["USER"]')
                self.assertEqual(self.verdict(self.token(iss=issuer)), "i:ann")
        self.assertEqual(other.authorizations, {DISCOVERY: None})
        sent = [self.mock.authorizations[path] for path in (DISCOVERY, "/keys", "/foreign")]
        self.assertEqual(sent, ["Bearer of-node", "Bearer of-node", None])

    def test_the_console_accepts_a_token_until_it_is_revoked(self) -> None:
        self.trust()

        def ask(method: str, path: str, body: str | None = None, **headers: str) -> tuple[int, str]:
            with closing(HTTPConnection("127.0.0.1", self.cluster.port("web"), timeout=30)) as web:
                web.request(method, path, body, headers)
                response = web.getresponse()
                return response.status, response.getheader("Set-Cookie", "").partition(";")[0]

        def log_in(token: str) -> tuple[int, str]:
            return ask("POST", "/v1/login", json.dumps({"principal": "", "password": token}))

        self.assertEqual(log_in(self.token(long="x" * 3000)), (403, ""))
        _, cookie = log_in(self.token(sub="cy"))
        self.assertEqual(ask("GET", "/v1/topics/absent", Cookie=cookie)[0], 404)
        self.cluster.run("security", "revoke", "i:cy")
        self.assertEqual(ask("GET", "/v1/topics/absent", Cookie=cookie)[0], 401)

    def test_a_certificate_logs_in_under_its_only_uri(self) -> None:
        cluster = self.cluster
        pem = json.dumps((cluster.directory / "root.pem").read_text())
        cluster.apply(f'trust authority "mesh" certificate {pem} roles ["USER"] subject uri')
        for names, sessions in (("URI:spiffe://a/b,URI:spiffe://a/c", 0), ("URI:spiffe://a/b,DNS:b", 1)):
            certify(cluster, "workload", names)
            tls = ssl.create_default_context(cafile=cluster.directory / "ca.pem")
            tls.load_cert_chain(cluster.directory / "workload.pem", cluster.directory / "workload.key")
            plain = socket.create_connection(("127.0.0.1", cluster.port("mqtt_tls")), 30)
            with tls.wrap_socket(plain, server_hostname="127.0.0.1") as link:
                link.sendall(mqtt_packets.connect())
                link.recv(1000)
                self.assertEqual(len(cluster.sessions("$Principal is 'mesh:spiffe://a/b'")), sessions)

    def test_traces_are_sent_with_tls_and_credentials(self) -> None:
        self.cluster.put("traced", b"1")
        self.cluster.until(lambda: self.mock.authorizations.get("/v1/traces") == "Bearer traces")

    def test_only_a_listed_proxy_may_send_a_header_with_its_health_check(self) -> None:
        address = ("127.0.0.1", self.cluster.port("http"))
        local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"
        # A silent connection must not hold up the others.
        self.enterContext(socket.create_connection(address, 10, ("127.0.0.2", 0)))
        for host, header, status in ((2, local, 200), (2, b"PROXY UNKNOWN\r\n", 200), (2, b"", 200), (1, local, 400)):
            with socket.create_connection(address, 10, (f"127.0.0.{host}", 0)) as link:
                link.sendall(header + b"GET /ready HTTP/1.1\r\nHost: n1\r\n\r\n")
                self.assertEqual(int(link.recv(100).split()[1]), status)
