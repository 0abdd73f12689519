"""A store of registers, counters, lists and sets on PySyncObj.

Usage: node.py ADDRESS OTHERS DATA SNAPSHOT_ENTRIES RECONNECT_MS

Clients send the lines of `[client.lines]` over TCP. Each operation, also a read, is one call of a replicated method.
"""

import json
import os
import socketserver
import sys

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, SyncObjException, replicated

CLIENT_PORT, RAFT_PORT = 4000, 4001
ROLES = ["follower", "candidate", "leader"]
REASONS = {code: name for name, code in vars(FAIL_REASON).items() if name.isupper()}
# After other errors, such as LEADER_CHANGED, the next leader may still commit the command.
REJECTED = (FAIL_REASON.QUEUE_FULL, FAIL_REASON.MISSING_LEADER, FAIL_REASON.DISCARDED, FAIL_REASON.NOT_LEADER)


class Store(SyncObjConsumer):
    def __init__(self):
        super().__init__()
        self.objects = {}

    @replicated
    def perform(self, op):
        key, is_number = op["key"], op["object"] in ("register", "counter")
        value = self.objects.get(key)
        if op["f"] == "read":
            return {"reply": "read", "value": value} if is_number else {"reply": "read-list", "values": value or []}
        if op["f"] == "cas":
            if value != op["from"]:
                return {"reply": "not-swapped", "seen": value}
            self.objects[key] = op["to"]
            return {"reply": "swapped"}
        if op["f"] == "write":
            self.objects[key] = op["value"]
        else:
            self.objects[key] = (value or 0) + op["value"] if is_number else (value or []) + [op["value"]]
        return {"reply": op["f"]}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            try:
                completion = {"type": "ok", **store.perform(json.loads(line), sync=True)}
            except SyncObjException as error:
                outcome = "fail" if error.errorCode in REJECTED else "info"
                completion = {"type": outcome, "reason": REASONS[error.errorCode]}
            self.wfile.write(json.dumps(completion).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


def log_role():
    global logged
    status = raft.getStatus()
    line = f"{ROLES[status['state']]} in term {status['raft_term']}\n"
    if line != logged:
        sys.stderr.write(line)
        logged = line


address, others, data, snapshot_entries, reconnect_ms = sys.argv[1:]
os.makedirs(data, exist_ok=True)
conf = SyncObjConf(
    journalFile=f"{data}/journal",
    fullDumpFile=f"{data}/snapshot",
    logCompactionMinEntries=int(snapshot_entries),
    connectionRetryTime=int(reconnect_ms) / 1000,
)
store = Store()
raft = SyncObj(f"{address}:{RAFT_PORT}", [f"{other}:{RAFT_PORT}" for other in others.split(",") if other], conf, [store])
logged = None
raft.addOnTickCallback(log_role)
Server((address, CLIENT_PORT), Handler).serve_forever()
