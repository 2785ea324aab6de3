"""Makes the backend's signing key and password in a folder, and prints the security rules that refer to them."""

import json
import os
import secrets
import sys
from pathlib import Path

from tokens import Signer


def main(data: Path) -> None:
    os.umask(0o077)
    signer = Signer.create(data / "signing-key.pem")
    password = secrets.token_hex(16)
    (data / "backend.password").write_text(password)
    rules = Path(__file__).with_name("rules.txt").read_text()
    print(rules.replace("@KEYS@", json.dumps(signer.key_set())).replace("@PASSWORD@", json.dumps(password)))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
