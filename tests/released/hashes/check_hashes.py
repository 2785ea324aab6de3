"""See check.sh."""

import json
import os
import shutil
import sys
import tarfile
from pathlib import Path

from kit import records

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory

HERE = Path(__file__).resolve().parent
FOLDERS = ("levels", "data", "mqtt", "access", "queues", "safeguards")


def replayed(program: str, archive: Path, directory: Path, port: int) -> dict[str, Json]:
    """The last entry and its state hash for each cluster of an archive."""
    with tarfile.open(archive) as stored:
        stored.extractall(directory, (entry for entry in stored if "/n1/" in entry.name))
    found = {}
    for node in records(directory, "*/n1"):
        [backup] = Cluster(program, node.parent, port).json("backup", "n1", "whole.backup", "--whole-log")
        name = f"{archive.parent.name}/{archive.name}: {node.parent.name}"
        found[name] = {key: backup[key] for key in ("entry", "state_hash")}
    shutil.rmtree(directory)
    return found


def main(program: str, scratch: str, port: str) -> None:
    tally, file, found = Tally(), HERE / "hashes.json", {}
    with empty_directory(scratch) as directory:
        for folder in FOLDERS:
            for archive in records(HERE.parent / folder, "*.tar.gz"):
                found |= replayed(program, archive, directory / "unpacked", int(port))
        expected = json.loads(file.read_text())
        if os.environ.get("RECORD"):
            expected = found | expected
            file.write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
        for name in sorted(expected | found):
            tally.equal(name, expected.get(name), found.get(name))
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
