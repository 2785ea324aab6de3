"""See check.sh."""

import json
import subprocess
import sys
from pathlib import Path

from recorded import running

from testkit.cluster import Cluster
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import PATIENCE_S

HERE = Path(__file__).resolve().parent
CRATES = ("quorate", "bytes", "futures_util", "serde", "serde_json", "tokio")


def libraries(checkout: Path) -> dict[str, Path]:
    """The files of the crates that the application uses. A separate package would compile all of them again."""
    command = ["cargo", "test", "--locked", "--no-run", "--quiet", "--message-format", "json-render-diagnostics"]
    messages = [json.loads(line) for line in subprocess.check_output(command, cwd=checkout).splitlines()]
    artifacts = [message for message in messages if message["reason"] == "compiler-artifact"]
    # A crate that a build script also uses has a second artifact, which is not optimised.
    artifacts.sort(key=lambda artifact: artifact["profile"]["opt_level"])
    files = {it["target"]["name"]: Path(file) for it in artifacts for file in it["filenames"] if file.endswith(".rlib")}
    return {name: files[name] for name in CRATES}


def compile_application(checkout: Path, found: dict[str, Path], application: Path) -> None:
    options = [f"--extern={name}={file}" for name, file in found.items()] + [f"-Ldependency={found['tokio'].parent}"]
    command = ["rustc", "--edition=2024", "--crate-name=compat", *options, "-o", str(application)]
    subprocess.run([*command, HERE / "src/main.rs"], cwd=checkout, check=True)


def main(program: str, scratch: str, port: str, source: str) -> None:
    tally, checkout = Tally(), Path(source).resolve(strict=True)
    with empty_directory(scratch) as directory:
        application = directory / "compat"
        compile_application(checkout, libraries(checkout), application)
        say("the Rust application compiles")
        cluster = Cluster(program, directory / "node", int(port), 1)
        cluster.create()
        with running(cluster):
            done = subprocess.run([application, cluster.profile], timeout=3 * PATIENCE_S)
        tally.equal("exit code of the Rust application", 0, done.returncode)
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: check.sh Q SCRATCH PORT MAIN")
    main(*sys.argv[1:])
