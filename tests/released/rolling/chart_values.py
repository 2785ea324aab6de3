"""What each value of the Helm chart does to the manifests. chart.py compares it with what the last release did.

`chart_values.py VERSION` makes values/VERSION.json from all-values.yaml. Needs helm and PyYAML.
"""

import copy
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import yaml
from kit import records
from manifests import DEPLOY

from testkit.exact_json import Json
from testkit.reporting import Tally

HERE = Path(__file__).resolve().parent
CHART = DEPLOY / "helm"
# Helm gives it to every chart that is part of another one.
WITHOUT_EFFECT = ("global",)
# A restore overrides other values, so it has its own rendering.
RESTORE = {"from": "s3://backups/old", "claim": "saved", "options": ["--cluster=production"]}


def leaves(value: Json, at: str) -> Iterator[tuple[str, Json]]:
    """Items of a list are known by their names if they have some, so that a later chart may add others."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from leaves(inner, f"{at}.{key}")
    elif isinstance(value, list):
        for place, inner in enumerate(value):
            yield from leaves(inner, f"{at}[{inner.get('name', place) if isinstance(inner, dict) else place}]")
    else:
        yield at, value


def rendered(values: Json) -> dict[str, Json]:
    command = ["helm", "template", "quorate", str(CHART), "--values", "-"]
    text = subprocess.check_output(command, input=json.dumps(values), text=True)
    objects = {f"{found['kind']}/{found['metadata']['name']}": found for found in yaml.safe_load_all(text)}
    return {at: value for name, found in objects.items() for at, value in leaves(found, name)}


def keys(schema: Json) -> Iterator[tuple[str, ...]]:
    for key, inner in schema["properties"].items():
        yield from ((key, *rest) for rest in keys(inner)) if "properties" in inner else [(key,)]


def record(version: str) -> None:
    """The effect of a key is what changes without it. None means that the key removes the field."""
    values = {"global": {"team": "blue"}} | yaml.safe_load((HERE / "all-values.yaml").read_text())
    effects = {}
    for key in keys(json.loads((CHART / "values.schema.json").read_text())):
        holder = others = copy.deepcopy(values | {"restore": RESTORE} if key[0] == "restore" else values)
        complete = rendered(others)
        for part in key[:-1]:
            holder = holder.get(part, {})
        holder.pop(key[-1], None)
        without = rendered(others)
        effect = {at: complete.get(at) for at in {*complete, *without} if complete.get(at) != without.get(at)}
        if not effect and key != WITHOUT_EFFECT:
            raise SystemExit(f"{'.'.join(key)} has no effect: give it another value in all-values.yaml")
        effects[".".join(key)] = effect
    text = json.dumps({"values": values, "restore": RESTORE, "effects": effects}, indent=1, sort_keys=True)
    (HERE / "values" / f"{version}.json").write_text(text + "\n")


def check_released_values() -> None:
    tally = Tally()
    for path in records(HERE / "values", "*.json"):
        then = json.loads(path.read_text())
        running = rendered(then["values"])
        restoring = rendered(then["values"] | {"restore": then.get("restore", {})})
        for key, effect in then["effects"].items():
            now = restoring if key.startswith("restore.") else running
            for at, value in effect.items():
                tally.equal(f"{key} of {path.stem}: {at}", value, now.get(at))
    tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        raise SystemExit("usage: chart_values.py VERSION")
    record(sys.argv[1])
