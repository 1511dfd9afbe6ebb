"""The facts of a scenario: how they are stored, and how two sets of them differ.

In memory, answers are a dict from `(api, case)` to a dict from the version to the facts. A file has one JSON line per
case: the API, the case, its versions and the facts. A fact that only some versions have names them, as in `Rack@1-13`.
"""

import fnmatch
import json
import tomllib
from collections import defaultdict
from dataclasses import dataclass

ABSENT = "-"


def ranges(versions):
    runs = []
    for version in sorted(versions):
        if runs and runs[-1][1] == version - 1:
            runs[-1][1] = version
        else:
            runs.append([version, version])
    return ",".join(str(first) if first == last else f"{first}-{last}" for first, last in runs)


def versions_in(text):
    runs = [run.split("-") for run in text.split(",")]
    return [version for run in runs for version in range(int(run[0]), int(run[-1]) + 1)]


def dump(answers):
    lines = []
    for (api, case), by_version in answers.items():
        seen = defaultdict(list)
        for version, facts in sorted(by_version.items()):
            for fact in facts.items():
                seen[fact].append(version)
        merged = {
            path if len(versions) == len(by_version) and "@" not in path else f"{path}@{ranges(versions)}": value
            for (path, value), versions in seen.items()
        }
        lines.append(json.dumps([api, case, ranges(by_version), merged], separators=(",", ":"), sort_keys=True) + "\n")
    return "".join(lines)


def parse(text):
    answers = {}
    for api, case, versions, merged in map(json.loads, text.splitlines()):
        by_version = answers[api, case] = {version: {} for version in versions_in(versions)}
        for path, value in merged.items():
            path, only = path.rsplit("@", 1) if "@" in path else (path, versions)
            for version in versions_in(only):
                by_version[version][path] = value
    return answers


def changes(kafka, corelog):
    """Different error codes hide what else differs beside and below them."""
    paths = sorted(path for path in kafka.keys() | corelog.keys() if kafka.get(path) != corelog.get(path))
    if "connection" in paths:
        return [("connection", kafka.get("connection", "answered"), corelog.get("connection", "answered"))]
    codes = [path for path in paths if path.rpartition(".")[2] == "ErrorCode"]

    def is_hidden(path):
        return any(path != code and path.startswith(code.removesuffix("ErrorCode").rstrip(".")) for code in codes)

    return [(path, kafka.get(path, ABSENT), corelog.get(path, ABSENT)) for path in paths if not is_hidden(path)]


def compare(kafka, corelog):
    """One line per difference: `API: case: path: Kafka's value -> corelog's value (vVERSIONS)`."""
    found = defaultdict(list)
    for key in kafka | corelog:
        theirs, ours = kafka.get(key, {}), corelog.get(key, {})
        for version in theirs.keys() | ours.keys():
            unasked = {"connection": "not asked"}
            for change in changes(theirs.get(version, unasked), ours.get(version, unasked)):
                found[*key, *change].append(version)
    return ["{}: {}: {}: {} -> {} (v{})".format(*key, ranges(versions)) for key, versions in found.items()]


@dataclass
class Known:
    """An entry of differences.toml."""

    name: str
    reason: str
    lines: list

    def covers(self, line):
        """In a pattern, only `*` is special. A pattern that names no versions holds for all."""
        patterns = (pattern.replace("[", "[[]").replace("?", "[?]") for pattern in self.lines)
        texts = (line, line.rpartition(" (v")[0])
        return any(fnmatch.fnmatchcase(text, pattern) for pattern in patterns for text in texts)


def known_in(text):
    return [Known(**entry) for entry in tomllib.loads(text)["difference"]]
