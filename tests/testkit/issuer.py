"""An issuer of JSON Web Tokens, which signs with the program openssl."""

import base64
import json
import subprocess
import tempfile
import time
from importlib import import_module
from pathlib import Path
from typing import Any, Literal

from testkit.exact_json import Json

# Recorded tokens must stay valid for later releases.
TEN_YEARS_S = 3650 * 86_400


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str | Path) -> bytes:
    return subprocess.run(["openssl", *arguments], capture_output=True, check=True).stdout


class Issuer:
    """Writes a new key to the file `key`. `public` is its JSON Web Key, which has an identifier only with `kid`."""

    def __init__(
        self,
        url: str,
        key: Path,
        audience: str = "quorate",
        kind: Literal["ed25519", "rsa"] = "ed25519",
        kid: str | None = None,
    ) -> None:
        self.url, self.key, self.audience = url, key, audience
        self.loaded_key: Any = None
        openssl("genpkey", "-algorithm", kind, "-out", key)
        named = {"kid": kid} if kid else {}
        if kind == "rsa":
            modulus = openssl("rsa", "-in", key, "-noout", "-modulus").decode().partition("=")[2]
            self.public = {"kty": "RSA", "e": "AQAB", "n": base64url(bytes.fromhex(modulus)), **named}
        else:
            point = openssl("pkey", "-in", key, "-pubout", "-outform", "DER")[-32:]
            self.public = {"kty": "OKP", "crv": "Ed25519", "x": base64url(point), **named}
        self.header = {"alg": "RS256" if kind == "rsa" else "EdDSA", **named}

    def rule(self, name: str, *roles: str) -> str:
        """The statement that trusts this issuer. It contains the key, so no node contacts the issuer's address."""
        keys = json.dumps(json.dumps({"keys": [self.public]}))
        listed = " ".join(map(json.dumps, roles))
        return f'trust issuer "{name}" url "{self.url}" audience "{self.audience}" roles [{listed}] keys {keys}'

    def token(self, subject: str, **claims: Json) -> str:
        return self.sign({"sub": subject} | claims)

    def sign(self, claims: dict[str, Json], **header: str) -> str:
        """Adds the usual claims and fields of the header. None removes a claim."""
        now = int(time.time())
        claims = {"iss": self.url, "aud": self.audience, "iat": now, "exp": now + TEN_YEARS_S} | claims
        header = self.header | header
        parts = (header, {name: value for name, value in claims.items() if value is not None})
        text = ".".join(base64url(json.dumps(part).encode()) for part in parts)
        return f"{text}.{base64url(self.signature(text.encode(), header['alg']))}"

    def sign_in_process(self) -> None:
        """A process for each token is too slow for a million of them. This needs Ed25519 and the package cryptography."""
        serialization = import_module("cryptography.hazmat.primitives.serialization")
        self.loaded_key = serialization.load_pem_private_key(self.key.read_bytes(), None)

    def signature(self, text: bytes, algorithm: str) -> bytes:
        if self.loaded_key:
            return bytes(self.loaded_key.sign(text))
        # With Ed25519, openssl reads only from a file.
        with tempfile.NamedTemporaryFile(dir=self.key.parent, buffering=0) as file:
            file.write(text)
            if algorithm == "EdDSA":
                return openssl("pkeyutl", "-sign", "-rawin", "-inkey", self.key, "-in", file.name)
            padding = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest" if algorithm[0] == "P" else ""
            return openssl("dgst", f"-sha{algorithm[2:]}", "-sign", self.key, *padding.split(), file.name)
