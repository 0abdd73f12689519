#!/usr/bin/env python3
"""Time without a leader and with several, for each saved failure, computed from its files alone.

It shares no code with the checkers: `checkers/tests/suite/leadership.rs` pins the values that `harness` reports, and these must
be the same. A node leads from its `leader` line to its next change of role or term, or to the end of its process: an `exit`
line or, without one, an unexpected exit or a `waitid` receipt in the history. A node that a fault has stopped is not one of several
leaders, and the time without a leader counts only while some node is connected with a majority.
"""
import gzip
import json
import pathlib


def lines(path):
    return [json.loads(line) for line in gzip.decompress(path.read_bytes()).splitlines()]


def faults(history, end):
    """Returns the start, the end and the effect of each fault."""
    events = [event for event in history if event["type"] == "fault"]
    periods = []
    for position, event in enumerate(events):
        if event["action"] == "inject" and event["receipt"]["outcome"] != "skipped":
            heals = [later["time"] for later in events[position:]
                     if later["action"] == "heal" and later.get("injection") == event.get("injection")]
            periods.append((event["began"], min(heals + [end]), event["effect"]))
    return periods


def without_and_several(run):
    header, *history = lines(run / "history.jsonl.gz")
    stages = {event["stage"]: event["time"] for event in history if event["type"] == "stage"}
    start = stages["drive"]
    end = stages.get("recovery", stages.get("final-reads", history[-1]["time"]))
    led = []
    for path in sorted(run.glob("nodes/*/trace.jsonl.gz")):
        trace = lines(path)
        node, since = path.parent.name, None
        ended = [event["time"] for event in history if event["type"] == "unexpected-exit" and event["node"] == node]
        for event in history:
            if event["type"] == "fault" and event["action"] == "inject":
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
    periods = faults(history, end)
    times = [at for _, *both in led for at in both] + [at for *both, _ in periods for at in both]
    edges = sorted({min(max(at, start), end) for at in times} | {start, end})
    nodes = {path.name for path in run.glob("nodes/*")}
    totals = {"none": 0, "several": 0}
    for left, right in zip(edges, edges[1:]):
        leaders = {node for node, since, until in led if since <= left and until >= right}
        effects = [effect for since, until, effect in periods if since <= left and until >= right]
        running = nodes - {node for effect in effects for node in effect.get("down", []) + effect.get("stopped", [])}
        cut = [set(link) for effect in effects for link in effect.get("cut", [])]
        reached = [sum({node, other} not in cut for other in running) for node in running]
        if not leaders and 2 * max(reached, default=0) > len(nodes):
            totals["none"] += right - left
        if len(leaders & running) > 1:
            totals["several"] += right - left
    return totals["none"] / 1e6, totals["several"] / 1e6


print(f"{'saved failure':<36}{'leaderless ms':>15}{'two leaders ms':>16}")
for run in sorted(path.parent for path in pathlib.Path(__file__).parent.glob("*/history.jsonl.gz")):
    print("{:<36}{:>15.3f}{:>16.3f}".format(run.name, *without_and_several(run)))
