"""Derives mutants from the Raft logic of examples/ordinary/kv.py, and tests each with the tour and the built-in suites.

A mutant differs in one place: a statement or a conjunct is dropped, or a comparison is shifted. Nobody chose these bugs
with the scenarios in mind, so the share that the harness finds says what a valid result is worth. The mutation tools
for Python are built around a run of pytest, and `ast` does the little that is needed here.

A mutant whose cluster does not boot would be noticed without any harness, so it counts in no score.

The exit status is 1 if more than a tenth of the harmful mutants survive, or if one that mutants.toml lists as
harmless causes an alarm. A single survivor is only reported, because nobody has run all the mutants.
"""

import argparse
import ast
import copy
import os
import random
import shutil
import subprocess
import sys
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
EXAMPLE = ROOT / "examples/ordinary"
# These functions have no rule of Raft: the network, the timers, and the first values of the fields.
PLUMBING = {"Node.__init__", "Node.set_timer", "Node.send", "Node.deliver", "Node.serve_peer", "Node.serve_client", "Node.run"}
SHIFTS = {
    ast.Lt: [ast.LtE],
    ast.LtE: [ast.Lt],
    ast.Gt: [ast.GtE],
    ast.GtE: [ast.Gt],
    ast.Eq: [ast.LtE, ast.GtE],
    ast.NotEq: [ast.Lt, ast.Gt],
}
# A few mutants do no harm that a test could see, such as a follower that is stuck until the next election.
MISSED_SHARE_MAX = 0.1
INVALID = 1
BOOT_FAILED = 255
THE_BOOT = "the boot"


def replacements(node):
    """Yields what may stand in place of a node of the syntax tree."""
    match node:
        case ast.Expr(value=ast.Call()) | ast.Assign(targets=[ast.Attribute() | ast.Subscript()]) | ast.Break():
            if not ast.unparse(node).startswith("print("):
                yield ast.Pass()
        case ast.If(test=test) if not isinstance(test, ast.BoolOp):
            # The whole condition is its only conjunct. Without it, a guard that returns early never does.
            is_guard = isinstance(node.body[-1], ast.Return)
            yield ast.If(ast.Constant(not is_guard), node.body, node.orelse)
        case ast.BoolOp(op=op, values=values):
            for dropped in values:
                rest = [value for value in values if value is not dropped]
                yield ast.BoolOp(op, rest) if len(rest) > 1 else rest[0]
        case ast.Compare(left=left, ops=[op], comparators=[right]):
            # Names of roles and methods have no order.
            if not (isinstance(right, ast.Constant) and isinstance(right.value, str)):
                for shifted in SHIFTS.get(type(op), []):
                    yield ast.Compare(left, [shifted()], [right])


class Replace(ast.NodeTransformer):
    def __init__(self, old, new):
        self.old = old
        self.new = new

    def visit(self, node):
        return self.new if ast.dump(node, include_attributes=True) == self.old else self.generic_visit(node)


def first_line(node):
    return ast.unparse(node).splitlines()[0].replace("self.", "").rstrip(":")


def mutants():
    """Returns the source of each mutant by its name, which has no line number and so survives edits."""
    tree = ast.parse((EXAMPLE / "kv.py").read_text())
    found = {}
    for owner in (node for node in tree.body if isinstance(node, ast.ClassDef)):
        for function in owner.body:
            if not hasattr(function, "name") or f"{owner.name}.{function.name}" in PLUMBING:
                continue
            for node in ast.walk(function):
                for new in replacements(node):
                    name = f"{function.name}: {first_line(node)} => {first_line(new)}"
                    while name in found:
                        name += " (again)"
                    mutated = Replace(ast.dump(node, include_attributes=True), new).visit(copy.deepcopy(tree))
                    found[name] = ast.unparse(mutated)
    return found


def tests():
    """Returns the commands that a mutant faces, the cheapest first."""
    commands = [["test", "--mode", "stepped", "--nodes", "3", "--seed", "1"]]
    return commands + [["suite", suite, "--jobs", "1", "--shrink-budget", "0"] for suite in ["raft", "pre-vote"]]


def find(source, directory):
    """Returns the first test that finds a mutant; `None` if it survives."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / "kv.py").write_text(source)
    shutil.copy(EXAMPLE / "kv.toml", directory)
    with open(directory / "output.txt", "w") as output:
        for command in tests():
            status = subprocess.call(["harness", *command, "--system", "./kv.toml"], cwd=directory, stdout=output, stderr=output)
            if status == INVALID:
                return "the tour" if command[0] == "test" else " ".join(command[:2])
            if status == BOOT_FAILED and command[0] == "test":
                return THE_BOOT
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("texts", nargs="*", help="only the mutants whose name contains one of these texts")
    parser.add_argument("--sample", type=int, help="only this number of random mutants that boot, always the same ones")
    parser.add_argument("--skip-harmless", action="store_true", help="leave out the harmless ones, which take longest")
    parser.add_argument("--list", action="store_true", help="only print the names, in the order in which they are tried")
    parser.add_argument("--results", type=Path, default=Path("results/mutants"))
    options = parser.parse_args()

    sources = mutants()
    harmless = tomllib.loads((HERE / "mutants.toml").read_text())["harmless"]
    if unknown := harmless.keys() - sources.keys():
        sys.exit(f"mutants.toml lists mutants that kv.py no longer has: {sorted(unknown)}")
    names = sorted(sources)
    random.Random(1).shuffle(names)
    names = [name for name in names if not options.texts or any(text in name for text in options.texts)]
    names = [name for name in names if not (options.skip_harmless and name in harmless)]
    if options.list:
        print(*names, sep="\n")
        return

    def judge(name):
        number = list(sources).index(name)
        finder = find(sources[name], options.results / str(number))
        if name in harmless:
            outcome = "FALSE ALARM" if finder else "harmless"
        elif finder == THE_BOOT:
            outcome = "no boot"
        elif finder:
            outcome = "found"
        else:
            outcome = "missed"
        print(f"{outcome:12} {number:3}  {name}" + (f"  [{finder}]" if finder else ""), flush=True)
        return outcome

    untried = iter(names)

    def judge_until_one_boots():
        outcomes = Counter()
        for name in untried:
            outcome = judge(name)
            outcomes[outcome] += 1
            if outcome != "no boot":
                break
        return outcomes

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        draws = [pool.submit(judge_until_one_boots) for _ in range(options.sample or len(names))]
    outcomes = sum((draw.result() for draw in draws), Counter())
    print(", ".join(f"{times} {outcome}" for outcome, times in outcomes.most_common()))
    misses_too_many = outcomes["missed"] > MISSED_SHARE_MAX * (outcomes["missed"] + outcomes["found"])
    sys.exit(1 if outcomes["FALSE ALARM"] or misses_too_many else 0)


main()
