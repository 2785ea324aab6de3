"""Issues certificates from CAs that OpenSSL has made, and lets OpenSSL verify them. Usage: own_ca.py PROGRAM"""

import subprocess
import sys
import tempfile
from pathlib import Path

KEY_COMMANDS = [
    "ecparam -genkey -name prime256v1",
    "ecparam -genkey -noout -name secp384r1",
    "genrsa -traditional",
    "genpkey -algorithm rsa",
    "genpkey -algorithm ed25519",
]


def main() -> None:
    program = str(Path(sys.argv[1]).resolve())
    for key_command in KEY_COMMANDS:
        with tempfile.TemporaryDirectory() as directory:
            for tool, arguments in (
                ("openssl", f"{key_command} -out ca.key"),
                ("openssl", "req -x509 -key ca.key -subj /CN=company -out ca.pem"),
                (program, "cert node n1 --dir ."),
                ("openssl", "verify -CAfile ca.pem n1.pem"),
            ):
                done = subprocess.run([tool, *arguments.split()], cwd=directory, capture_output=True, check=False)
                assert done.returncode == 0, (key_command, done)
        print(f"ok     {key_command}")


if __name__ == "__main__":
    main()
