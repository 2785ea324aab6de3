"""See check.sh."""

import glob
import os
import re
import sys
import tarfile

HERE = os.path.dirname(os.path.abspath(__file__))


def parts(content: bytes, path: str) -> set[str]:
    """Cases are separated by empty lines; samples are lines. Some samples are not in UTF-8."""
    text = content.decode(errors="backslashreplace")
    cases = re.split(r"\n\s*\n", text) if "language" in path or "conversations" in path else text.split("\n")
    kept = (
        "\n".join(line.rstrip() for line in case.split("\n") if line.strip() and not line.startswith("#"))
        for case in cases
    )
    return {case for case in kept if case}


def main(source: str) -> None:
    count = gone = 0
    for archive in sorted(glob.glob(os.path.join(HERE, "*.tar.gz"))):
        with tarfile.open(archive) as stored:
            for entry in filter(tarfile.TarInfo.isfile, stored):
                path = os.path.join(source, entry.name)
                now: set[str] = set()
                if os.path.exists(path):
                    with open(path, "rb") as file:
                        now = parts(file.read(), entry.name)
                then = parts(stored.extractfile(entry).read(), entry.name)
                count += len(then)
                for part in sorted(then - now):
                    gone += 1
                    print(f"DIFFERS {entry.name} has no more: {part[:300]}")
    if gone:
        raise SystemExit(f"{gone} of {count} cases are gone")
    print(f"ok: {count} comparisons")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        raise SystemExit("usage: check.sh SOURCE")
    main(sys.argv[1])
