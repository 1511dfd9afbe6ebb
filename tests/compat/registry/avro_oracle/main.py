"""Checks three properties on generated pairs of Avro schemas.

The registry's verdict is that of Java's SchemaCompatibility, except that it refuses exactly the
pairs in which Oracle.java finds an intended difference. The reader, as Java prints it, has the
normal form of the reader as it was generated. And the registry prints the reader as Java does.
"""

import argparse
import collections
import json
import pathlib
import subprocess
import sys

from pairs import generate_pair

# Each verdict must have this share of the pairs, or the generator has stopped testing it.
VERDICT_SHARE_MIN = 0.25
PRINTED_FAILURES_MAX = 5


def run_lines(command, pairs):
    """Sends each pair to a program as a line of JSON, and returns its answers."""
    lines = (json.dumps({"type": "AVRO", "reader": r, "writer": w}) + "\n" for r, w in pairs)
    output = subprocess.run(command, input="".join(lines), stdout=subprocess.PIPE, text=True, check=True)
    answers = [json.loads(line) for line in output.stdout.splitlines()]
    assert len(answers) == len(pairs), f"{command[0]} answered {len(answers)} of {len(pairs)} pairs"
    return answers


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jars", required=True)
    parser.add_argument("--verdicts", required=True)
    parser.add_argument("--pairs", type=int, default=3000)
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first pair")
    arguments = parser.parse_args()

    seeds = range(arguments.seed, arguments.seed + arguments.pairs)
    pairs = [generate_pair(seed) for seed in seeds]
    oracle = pathlib.Path(__file__).with_name("Oracle.java")
    theirs = run_lines(["java", "-XX:TieredStopAtLevel=1", "-cp", f"{arguments.jars}/*", oracle], pairs)
    ours = run_lines([arguments.verdicts], pairs)
    spellings = [(reader, java["rewritten"]) for (reader, _), java in zip(pairs, theirs)]
    rewritten = run_lines([arguments.verdicts], spellings)

    failures = []
    for seed, (reader, writer), java, answer, spelling in zip(seeds, pairs, theirs, ours, rewritten):
        is_compatible = java["verdict"] == "COMPATIBLE" and not java["differences"]
        if "error" in answer or is_compatible != (answer["reasons"] == []):
            failures.append(f"seed {seed}: Java has {java['verdict']} {java['differences']}, we have {answer}\n{reader}\n{writer}")
        elif not spelling.get("is_equal"):
            failures.append(f"seed {seed}: the normal forms differ\n{reader}\n{java['rewritten']}")
        elif answer["canonical_reader"] != java["rewritten"]:
            failures.append(f"seed {seed}: the spellings differ\n{answer['canonical_reader']}\n{java['rewritten']}")

    differences = collections.Counter(kind for java in theirs for kind in java["differences"])
    compatible_count = sum(java["verdict"] == "COMPATIBLE" for java in theirs)
    print(*failures[:PRINTED_FAILURES_MAX], sep="\n\n", end="\n" if failures else "")
    print(f"{len(pairs)} pairs, {compatible_count} compatible for Java, {len(failures)} disagreements")
    print(f"refused on purpose: {dict(differences)}")
    if len(pairs) >= 1000 and not (differences["meaning"] and differences["default"]):
        sys.exit("an intended difference doesn't occur")
    if len(pairs) >= 100 and not VERDICT_SHARE_MIN <= compatible_count / len(pairs) <= 1 - VERDICT_SHARE_MIN:
        sys.exit("one verdict is too rare")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
