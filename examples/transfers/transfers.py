"""The workload: money moves between five accounts, which begin with 100 each. The promise: every read finds 500 in all."""

import json
import os
import random
import sys


def say(**fields):
    print(json.dumps(fields))


def generate():
    random.seed(os.environ["HARNESS_SEED"])
    say(f="read", writes=False, final=True)
    while True:
        source, target = random.sample(range(5), 2)
        say(f="transfer", value={"from": source, "to": target, "amount": random.randint(1, 20)}, writes=True)
        say(f="read", writes=False)


def check():
    reads = [op for op in map(json.loads, sys.stdin) if op["f"] == "read" and op["type"] == "ok"]
    for read in reads:
        if (total := sum(read["result"])) != 500:
            say(type="violation", kind="wrong total", text=f"the accounts hold {total}, not 500", operations=[read["id"]])
    say(type="checked", what="reads of all accounts", count=len(reads))


{"generate": generate, "check": check}[sys.argv[1]]()
