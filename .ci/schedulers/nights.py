"""Checks two nights of three shards: no finished run is lost, and the second night continues the first."""

import argparse
import json
import pathlib

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("results", type=pathlib.Path)
parser.add_argument("nights", nargs=2)
parser.add_argument("--lost", help="the shard of the first night that has never ended, such as 2/3")
args = parser.parse_args()

tried = []
for night in args.nights:
    # The next night takes over a killed shard, and moves it to replaced/.
    journals = sorted(args.results.glob(f"**/{night}-?of3*/journal.jsonl"), key=lambda path: path.parent.name)
    assert len(journals) == 3, journals
    lines = [[json.loads(line) for line in journal.open()] for journal in journals]
    runs = sum("run" in line for shard in lines for line in shard)
    ended = ["end" in shard[-1] for shard in lines]
    assert ended == [night != args.nights[0] or args.lost != f"{number}/3" for number in (1, 2, 3)], ended
    history = json.loads((args.results / "history" / f"{night}.json").read_text())
    assert history["runs"]["search"] == runs, (history["runs"], runs)
    tried.append(set(history["coverage"]["search"]["combinations"]))
    print(f"ok: {night} has {runs} runs, which have tried {len(tried[-1])} combinations")

first, second = tried
print(f"the second night has tried {len(second - first)} new ones, and repeated {sorted(first & second)}")
# Every night begins with the same basic combinations. Most of the others must be new.
BASICS = 7
assert len(second - first) > max(len(second) - BASICS, 0) / 2
