"""What the rise to feature level 9 changes in the stored rules, as the changelog describes it."""

import re

from testkit.exact_json import Json

ALL_GET_CLIENT = 'set roles for named sessions ["CLIENT"]'
PRINCIPAL = re.compile(r'(add principal "[^"]*" hash "[^"]*" )\[(.*?)\](.*)')


def with_client(rule: str) -> str:
    if rule == ALL_GET_CLIENT:
        return "set roles for named sessions []"
    if not (principal := PRINCIPAL.fullmatch(rule)):
        return rule
    roles = sorted({*principal[2].split(), '"CLIENT"'}, key=lambda role: role.strip('"'))
    return f"{principal[1]}[{' '.join(roles)}]{principal[3]}"


def risen(shown: Json) -> Json:
    """The output of `security show --json` after the rise, which is one more version."""
    [rules] = shown
    return [{**rules, "version": rules["version"] + 1, "rules": [with_client(rule) for rule in rules["rules"]]}]


def risen_record(record: Json) -> Json:
    """A record of `collect.all_of` after the rise. Its changes are those since the first version of the rules."""
    rules, [changes] = risen(record["rules"]), record["changes"]
    first = set(record["rules"][0]["rules"]) - set(changes["added"]) | set(changes["removed"])
    now = set(rules[0]["rules"])
    return {**record, "rules": rules, "changes": [{"added": sorted(now - first), "removed": sorted(first - now)}]}
