"""See check.sh."""

import os
import subprocess
import sys
from pathlib import Path

from kit import records
from recorded import running

from testkit.cluster import Cluster
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import PATIENCE_S

HERE = Path(__file__).resolve().parent
# These programs run for seconds, so the optimising compiler of the JVM would only cost time.
QUICK = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def dependencies(client: Path, directory: Path) -> str:
    file = directory / "dependencies.txt"
    command = ["mvn", "-B", "-q", "-f", str(client), "dependency:build-classpath", f"-Dmdep.outputFile={file}"]
    subprocess.run(command, check=True, env=os.environ | {"MAVEN_OPTS": " ".join(QUICK)})
    return file.read_text().strip()


def compiled(sources: list[Path], class_path: str, classes: Path) -> Path:
    options = [f"-J{option}" for option in QUICK] + ["--release", "17", "-encoding", "UTF-8", "-proc:none"]
    subprocess.run(["javac", *options, "-cp", class_path, "-d", classes, *sources], check=True)
    return classes


def main(program: str, scratch: str, port: str, source: str) -> None:
    tally, client = Tally(), Path(source).resolve(strict=True)
    with empty_directory(scratch) as directory:
        jars = dependencies(client, directory)
        current = compiled(records(client / "src/main/java/quorate", "**/*.java"), jars, directory / "current")
        if version := os.environ.get("RECORD"):
            subprocess.run(["jar", "--create", "--file", HERE / f"{version}.jar", "-C", current, "."], check=True)
        cluster = Cluster(os.path.abspath(program), str(directory / "node"), int(port), 1)
        cluster.create()
        with running(cluster):
            token = cluster.run("security", "add-token", "admin").strip()
            cluster.run("security", "apply", "-", stdin='set authentication handlers ["system" "staff"]')
            cluster.run("queues", "put", "java-mail", "--select", "?java-mail//")
            for library in [*records(HERE, "*.jar"), current]:
                class_path = f"{library}:{jars}"
                classes = compiled([HERE / "Application.java"], class_path, directory / f"with-{library.stem}")
                done = subprocess.run(
                    ["java", *QUICK, "-cp", f"{classes}:{class_path}", "Application", str(cluster.port("web"))],
                    env=os.environ | {"PASSWORD": cluster.password(), "TOKEN": token},
                    timeout=2 * PATIENCE_S,
                )
                tally.equal(f"exit code of Application.java with the Java client {library.stem}", 0, done.returncode)
                say(f"Application.java with the Java client {library.stem}")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: check.sh Q SCRATCH PORT CLIENT")
    main(*sys.argv[1:])
