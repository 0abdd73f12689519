"""A client program for one ZooKeeper server: client.py ADDRESS PORT READS. Nothing is retried.

A server reads from its local state, which may be stale. READS selects the request that precedes a read:

    read-index      a transaction that only checks the root; linearizable, because a majority commits it
    lease           `sync`; linearizable unless there is a newer leader
    serializable    none; sequential

A register, a counter, a list and a queue are a znode with JSON. An update that depends on the value reads it linearizably, and
then writes on the condition that the version is unchanged. A set has a child for each element. A lock exists while it is held.
"""

import json
import os
import struct
import sys
import time
from contextlib import suppress

from kazoo.exceptions import NodeExistsError, NoNodeError
from kazoo.protocol.serialization import CheckVersion, Create, Delete, GetChildren, GetData, SetData, Sync, Transaction
from kazoo.security import OPEN_ACL_UNSAFE

from session import REJECTIONS, Lost, MultiRead, Session, Unsent

ANY_VERSION = -1
EPHEMERAL_SEQUENTIAL = 3
# Only elections depend on the expiry of sessions. In their workload, some leaders send nothing for 4 s.
SESSION_MS = 3_600_000
ELECTION_SESSION_MS = 2000
# What the decoding of a damaged response raises.
INVALID = (ValueError, TypeError, struct.error)


def create(path, data=b"", flags=0):
    return Create(path, data, OPEN_ACL_UNSAFE, flags)


def encode(value):
    return json.dumps(value, separators=(",", ":")).encode()


def decode(znode):
    """Returns the value and the version. Both are `None` for a missing znode."""
    return (json.loads(znode[0]), znode[1].version) if znode else (None, None)


def replace(path, version, value):
    return create(path, encode(value)) if version is None else SetData(path, encode(value), version)


class Client:
    def __init__(self, session):
        self.session = session
        # Whether an update of the current operation may take effect.
        self.may_have_effect = False

    def invoke(self, op):
        self.session.deadline = time.monotonic() + int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000
        self.may_have_effect = False
        try:
            result = getattr(self, op["f"])(f"/{op.get('key')}", op)
            return {"type": "ok", "reply": op["f"], **(result or {})}
        except REJECTIONS as error:
            failure = {"reason": f"the server rejected the request: {type(error).__name__}"}
        except (Unsent, Lost) as error:
            failure = {"reason": str(error)}
        except INVALID as error:
            failure = {"reason": f"invalid response: {error}", "invalid_response": True}
        return {"type": "info" if self.may_have_effect else "fail", **failure}

    def update(self, request):
        """Sends the request through which the operation takes effect."""
        self.may_have_effect = True
        try:
            self.session.ask(request)
        except (Unsent, *REJECTIONS):
            self.may_have_effect = False
            raise

    def create_child(self, parent, request, send):
        """A missing parent means the same as an empty one, so its creation is no effect of the operation."""
        with suppress(NoNodeError):
            return send(request)
        with suppress(NodeExistsError):
            self.session.ask(create(parent))
        return send(request)


class Store(Client):
    def __init__(self, server, reads):
        super().__init__(Session(server, SESSION_MS, is_resumable=False))
        self.reads = reads

    def catch_up(self, reads):
        if reads == "read-index":
            self.session.ask(Transaction([CheckVersion("/", ANY_VERSION)]))
        elif reads == "lease":
            self.session.ask(Sync("/"))

    def look_up(self, request, reads):
        self.catch_up(reads)
        try:
            return self.session.ask(request)
        except NoNodeError:
            return None

    def get(self, path, reads="read-index"):
        return decode(self.look_up(GetData(path, None), reads))

    def read(self, path, op):
        if op["object"] == "set":
            names = self.look_up(GetChildren(path, None), self.reads) or []
            return {"reply": "read-list", "values": [int(name) for name in names]}
        value, _ = self.get(path, self.reads)
        return {"reply": "read-list", "values": value or []} if op["object"] in ("list", "queue") else {"value": value}

    def write(self, path, op):
        data = encode(op["value"]).ljust(op.get("bytes", 0))
        try:
            self.update(SetData(path, data, ANY_VERSION))
        except NoNodeError:
            self.update(create(path, data))

    def delete(self, path, op):
        # The znode stays, because a new one would repeat its versions.
        self.write(path, {"value": None})

    def cas(self, path, op):
        value, version = self.get(path)
        if value != op["from"]:
            return {"reply": "not-swapped", "seen": value}
        self.update(replace(path, version, op["to"]))
        return {"reply": "swapped"}

    def add(self, path, op):
        if op["object"] == "set":
            self.create_child(path, create(f"{path}/{op['value']}"), self.update)
        else:
            total, version = self.get(path)
            self.update(replace(path, version, (total or 0) + op["value"]))

    def append(self, path, op):
        values, version = self.get(path)
        self.update(replace(path, version, (values or []) + [op["value"]]))

    enqueue = append

    def dequeue(self, path, op):
        values, version = self.get(path)
        if not values:
            return {"value": None}
        self.update(replace(path, version, values[1:]))
        return {"value": values[0]}

    def acquire(self, path, op):
        self.update(create(path))

    def release(self, path, op):
        self.update(Delete(path, ANY_VERSION))

    def txn(self, _, op):
        """Reads all lists at one moment, and then writes on the condition that none of them has changed."""
        keys = sorted({key for _, key, _ in op["ops"]})
        written = {key for function, key, _ in op["ops"] if function == "append"}
        self.catch_up("read-index" if written else self.reads)
        znodes = self.session.ask(MultiRead([GetData(f"/{key}", None) for key in keys]))
        if len(znodes) != len(keys):
            raise ValueError("the result is missing")
        found = dict(zip(keys, map(decode, znodes)))
        lists = {key: values or [] for key, (values, _) in found.items()}
        done = []
        for function, key, value in op["ops"]:
            if function == "append":
                lists[key] = lists[key] + [value]
            done.append([function, key, value if function == "append" else lists[key]])
        steps = []
        for key, (_, version) in found.items():
            # A check cannot require that a znode is missing, so the transaction creates an empty list instead.
            if key in written or version is None:
                steps.append(replace(f"/{key}", version, lists[key]))
            else:
                steps.append(CheckVersion(f"/{key}", version))
        if written:
            self.update(Transaction(steps))
        return {"ops": done}


class Candidate(Client):
    """ZooKeeper's recipe for elections. Each candidate has a numbered znode that ends with its session, and the lowest leads.

    Numbers are never reused. So a stale server may list deleted znodes, but omits none that precedes the client's own.
    """

    def __init__(self, server):
        super().__init__(Session(server, ELECTION_SESSION_MS, is_resumable=True))
        # The path of this client's znode in each election.
        self.znodes = {}

    def campaign(self, path, op):
        """Every error is a `fail`, because a client counts as elected only when it has received the confirmation."""
        while True:
            try:
                if path not in self.znodes:
                    self.join(path)
                own = self.znodes[path]
                candidates = [f"{path}/{name}" for name in self.session.ask(GetChildren(path, None))]
                predecessor = max((other for other in candidates if other < own), default=None)
                if predecessor is None:
                    # A majority must confirm that the znode still exists.
                    self.session.ask(Transaction([CheckVersion(own, ANY_VERSION)]))
                    return {"reply": "elected", "token": int(own.rpartition("_")[2])}
                with suppress(NoNodeError):
                    self.session.ask(GetData(predecessor, watcher=True))
                    self.session.wait_for_notification("timeout: another candidate has a lower number")
            except REJECTIONS:
                # The znode has ended with its session.
                self.znodes.pop(path, None)

    def join(self, path):
        try:
            self.znodes[path] = self.create_child(path, create(f"{path}/n_", flags=EPHEMERAL_SEQUENTIAL), self.session.ask)
        except Lost:
            # The session may own a znode with an unknown number, for which the next campaign would wait forever.
            self.session.abandon()
            self.znodes.clear()
            raise

    def resign(self, path, op):
        """After an `info`, the harness ends this program, so its session expires."""
        if path not in self.znodes:
            raise Unsent("this client is not a candidate in the election")
        try:
            self.update(Delete(self.znodes[path], ANY_VERSION))
            reply = "resigned"
        except REJECTIONS:
            reply = "deposed"
        del self.znodes[path]
        return {"reply": reply}


def serve(address, port, reads):
    store = Store((address, int(port)), reads)
    candidate = Candidate((address, int(port)))
    print('{"type":"ready"}', flush=True)
    for op in map(json.loads, sys.stdin):
        client = candidate if op["object"] == "election" else store
        print(json.dumps(client.invoke(op)), flush=True)


serve(*sys.argv[1:])
