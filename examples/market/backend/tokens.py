"""Signs the JSON Web Tokens that visitors log in with. The cluster knows only the public key."""

import json
import time
from pathlib import Path

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from jwt.algorithms import OKPAlgorithm

# As in rules.txt. The address is only a name: nobody connects to it.
ISSUER = "https://market.example"
AUDIENCE = "quorate"


class Signer:
    def __init__(self, file: Path) -> None:
        key = serialization.load_pem_private_key(file.read_bytes(), password=None)
        if not isinstance(key, Ed25519PrivateKey):
            raise ValueError(f"{file} is not an Ed25519 key")
        self._key = key

    @classmethod
    def create(cls, file: Path) -> "Signer":
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        file.write_bytes(Ed25519PrivateKey.generate().private_bytes(*form))
        return cls(file)

    def key_set(self) -> str:
        """The public key, as a JSON Web Key Set."""
        return json.dumps({"keys": [OKPAlgorithm.to_jwk(self._key.public_key(), as_dict=True)]})

    def token(self, user: str, seconds: int) -> str:
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user, "iat": now, "exp": now + seconds}
        return jwt.encode(claims, self._key, algorithm="EdDSA")
