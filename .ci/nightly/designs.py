"""Measures `harness suite raft` on the matrix of bugs × designs in harness/tests/fixtures/tinykv.

A cell is one bug in one design, or in a variant of one, such as another election timeout. Its result is that of the
bug's own test. The bug `none` stands for the correct store, which gets the whole suite.
Each cell keeps its description and its output in a directory of its own.

The exit status is 1 if a correct design is not VALID, or if a cell contradicts matrix.toml.
"""

import argparse
import itertools
import json
import os
import re
import subprocess
import sys
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

STORE = Path(__file__).resolve().parents[2] / "harness/tests/fixtures/tinykv"
MATRIX = tomllib.loads((STORE / "matrix.toml").read_text())
COLUMNS = [*MATRIX["designs"], *MATRIX["variants"]]
CORRECT = "none"
# If a name selects several tests, the first of these states that one of them has counts.
STATES = ["failed", "passed", "not-staged", "not-run", "skipped"]


def check_names():
    """Ends the program unless matrix.toml lists exactly the bugs of the store."""
    source = "".join(path.read_text() for path in STORE.glob("*.go"))
    if different := set(re.findall(r'planted\("(.*?)"\)', source)) ^ MATRIX["bugs"].keys():
        sys.exit(f"the store and matrix.toml do not both have these bugs: {sorted(different)}")


def design_of(column: str, bug: str) -> str | None:
    """Returns the design of a cell, or None if it lacks the feature in which the bug is planted."""
    listed = MATRIX["bugs"].get(bug, {})
    possible = listed.get("designs", MATRIX["designs"])
    if column in MATRIX["designs"]:
        return column if column in possible else None

    variant = MATRIX["variants"][column]
    if bug != CORRECT and bug not in variant.get("bugs", [bug]):
        return None
    excluded = {*listed.get("harmless", {}), *listed.get("missed", {})}
    return next((design for design in variant["designs"] if design in possible and design not in excluded), None)


def as_variant(description: str, column: str) -> str:
    """Returns the description with the flags and the settings of the column, if that is a variant."""
    variant = MATRIX["variants"].get(column, {})
    if flags := variant.get("flags"):
        description = description.replace('"-election={election_ms}ms"', json.dumps(flags)[1:-1])
    if settings := variant.get("settings"):
        description = description.replace("settings = {", f"settings = {{ {settings},")
    return description


def run_suite(bug, column, options):
    """Returns the exit status of the suite, and the states of its tests by their names."""
    design = design_of(column, bug)
    directory = options.results / column / bug
    directory.mkdir(parents=True, exist_ok=True)
    description = (STORE / "kv.toml").read_text()
    description = description.replace("-design=textbook", f"-design={design}").replace("-bug=none", f"-bug={bug}")
    description = description.replace(MATRIX["designs"]["textbook"], MATRIX["designs"][design])
    description = as_variant(description, column) + MATRIX["additions"].get(design, "")
    if field := MATRIX["bugs"].get(bug, {}).get("without"):
        description = re.sub(f"(?m)^{field} = .*\n", "", description)
    (directory / "kv.toml").write_text(description.replace("./tinykv", "../../tinykv"))

    tests = [] if bug == CORRECT else (options.test or MATRIX["bugs"][bug]["test"]).split()
    command = ["harness", "suite", "raft", *tests, "--system", "./kv.toml", "--seed", str(options.seed)]
    command += ["--jobs", "1", "--shrink-budget", "0"]
    with open(directory / "output.txt", "w") as output:
        status = subprocess.call(command, cwd=directory, stdout=output, stderr=output)
    summary = directory / "results/latest/summary.json"
    cases = json.loads(summary.read_text())["cases"] if summary.exists() else []
    return status, {case["name"]: test["state"] for case in cases for test in case["tests"]}


def judge_correct(design, options):
    status, states = run_suite(CORRECT, design, options)
    details = f"{list(states.values()).count('passed')} passed"
    details += "".join(f"; {name} {state}" for name, state in states.items() if state != "passed")
    return "valid" if status == 0 else "NOT VALID", details


def judge_bug(bug, design, options):
    status, states = run_suite(bug, design, options)
    state = min(states.values(), key=STATES.index, default="no result")
    if status == 1 and state != "passed":
        # The calibration has met the bug before its test could.
        state = "failed"
    listed = MATRIX["bugs"][bug]
    if design in listed.get("harmless", {}):
        return "NOT HARMLESS" if state == "failed" else "harmless", state
    if state == "failed":
        return "found", ""
    is_known = listed.get("missed", {}).get(design, {}).get("state") == state
    return "missed" if is_known else "NEWLY MISSED", state


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bugs", nargs="*", help=f"only these bugs; `{CORRECT}` is the correct store")
    parser.add_argument("--design", action="append", choices=COLUMNS, help="only this design or variant")
    parser.add_argument("--test", help="this test instead of the bug's own")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="the number of cells at once")
    parser.add_argument("--seed", type=int, default=1, help="the first seed of each test")
    parser.add_argument("--results", type=Path, default=Path("results/designs"))
    options = parser.parse_args()
    check_names()
    all_bugs = [*MATRIX["bugs"], CORRECT]
    if unknown := set(options.bugs) - set(all_bugs):
        parser.error(f"matrix.toml has no bug {min(unknown)}")
    subprocess.check_call(["go", "build", "-trimpath", "-buildvcs=false", "-o", options.results.resolve() / "tinykv"], cwd=STORE)

    def judge(cell):
        bug, design = cell
        outcome, details = judge_correct(design, options) if bug == CORRECT else judge_bug(bug, design, options)
        print(f"{outcome:12}  {bug:27} {design:10} {details}".rstrip(), flush=True)
        return outcome

    cells = itertools.product(options.bugs or all_bugs, options.design or COLUMNS)
    cells = [(bug, design) for bug, design in cells if design_of(design, bug)]
    with ThreadPoolExecutor(options.jobs) as pool:
        outcomes = Counter(pool.map(judge, cells))
    print(", ".join(f"{times} {outcome}" for outcome, times in outcomes.most_common()))
    sys.exit(1 if any(outcome.isupper() for outcome in outcomes) else 0)


main()
