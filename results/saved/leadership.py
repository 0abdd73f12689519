#!/usr/bin/env python3
"""Time without a leader and with several, for each saved failure, computed from its files alone.

It shares no code with the checkers: `checkers/tests/suite/leadership.rs` pins the values that `harness` reports, and these must
be the same. A node leads from its `leader` line to its next change of role or term, or to the end of its process: an `exit`
line or, in older traces, a death or a `waitid` receipt in the history.
"""
import gzip
import json
import pathlib


def lines(path):
    return [json.loads(line) for line in gzip.decompress(path.read_bytes()).splitlines()]


def without_and_several(run):
    header, *history = lines(run / "history.jsonl.gz")
    phases = {event["phase"]: event["time"] for event in history if event["type"] == "phase"}
    start = phases["drive"]
    end = phases.get("recovery", phases.get("final-reads", history[-1]["time"]))
    led = []
    for path in sorted(run.glob("nodes/*/trace.jsonl.gz")):
        trace = lines(path)
        node, since = path.parent.name, None
        ended = [event["time"] for event in history if event["type"] == "death" and event["node"] == node]
        for event in history:
            if event["type"] == "fault" and event["phase"] == "inject":
                seen = event["receipt"]["evidence"]
                if any(one["source"] == "waitid" and one["node"] == node for one in seen):
                    ended.append(event["time"])
        if any(line["event"] == "exit" for line in trace):
            ended = []
        changes = [(line["at"] - header["origin_ns"], line) for line in trace
                   if line["event"] in ("boot", "term", "role", "failpoint", "exit")]
        for at, line in changes + [(end, {})]:
            if since is not None:
                led.append((node, since, min([time for time in ended if time >= since] + [at])))
            since = at if line.get("role") == "leader" else None
    edges = sorted({min(max(at, start), end) for _, *both in led for at in both} | {start, end})
    totals = {"none": 0, "several": 0}
    for left, right in zip(edges, edges[1:]):
        leaders = {node for node, since, until in led if since <= left and until >= right}
        if len(leaders) != 1:
            totals["several" if leaders else "none"] += right - left
    return totals["none"] / 1e6, totals["several"] / 1e6


print(f"{'saved failure':<36}{'leaderless ms':>15}{'two leaders ms':>16}")
for run in sorted(path.parent for path in pathlib.Path(__file__).parent.glob("*/history.jsonl.gz")):
    print("{:<36}{:>15.3f}{:>16.3f}".format(run.name, *without_and_several(run)))
