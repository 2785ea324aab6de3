"""Finds, packs and compares the files that releases have left."""

import os
import tarfile
from collections.abc import Iterable
from pathlib import Path

from testkit.exact_json import Json


def without_additions(then: Json, now: Json) -> Json:
    """`now` without the keys that a later release has added to its objects."""
    if isinstance(then, dict) and isinstance(now, dict):
        return {key: without_additions(then[key], value) for key, value in now.items() if key in then}
    if isinstance(then, list) and isinstance(now, list):
        return [without_additions(*pair) for pair in zip(then, now)] + now[len(then) :]
    return now


def records(folder: Path, pattern: str) -> list[Path]:
    """The files that releases have left. A check without any would pass without comparing."""
    found = sorted(folder.glob(pattern))
    if not found:
        raise SystemExit(f"{folder} has no {pattern}")
    return found


def pack(path: str, directory: str, names: Iterable[str]) -> None:
    """Archives directories of clusters without what a start makes anew, and without times and owners."""

    def kept(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if os.path.basename(entry.name) in ("node.log", "lock", "pid", "ports.json"):
            return None
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        entry.mtime = 0
        return entry

    with tarfile.open(path, "w:gz", compresslevel=9) as archive:
        for name in names:
            archive.add(os.path.join(directory, name), name, filter=kept)
