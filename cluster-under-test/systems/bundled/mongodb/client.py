"""A client program for a MongoDB replica set, and a tool for its administration.

    client.py ADDRESS W READ_CONCERN    performs operations at the primary that this node knows; nothing is retried
    client.py ADDRESS COMMAND           runs a command in JSON at this node, and prints the response
"""

import json
import os
import sys

import pymongo
from pymongo.errors import NotPrimaryError, PyMongoError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

ALREADY_INITIALIZED = 23
# The server was not the primary when the command arrived. Other codes may follow a write.
NOT_WRITABLE_PRIMARY = 10107
connections = {}


class NoEffect(Exception):
    """The operation has not changed anything, and never will."""


def connect(address):
    if address not in connections:
        connections[address] = pymongo.MongoClient(address, directConnection=True, retryWrites=False, retryReads=False)
    return connections[address]


def primary():
    try:
        return connect(connect(sys.argv[1]).admin.command("hello")["primary"])
    except (KeyError, PyMongoError) as error:
        raise NoEffect(f"no primary is known: {error!r}") from error


def transact(client, data, steps):
    with client.start_session() as session:
        session.start_transaction(ReadConcern("snapshot"), data.write_concern)
        try:
            for step in steps:
                if step[0] == "r":
                    step[2] = (data.find_one({"_id": step[1]}, session=session) or {}).get("value", [])
                else:
                    data.update_one({"_id": step[1]}, {"$push": {"value": step[2]}}, upsert=True, session=session)
        except PyMongoError as error:
            raise NoEffect(f"before the commit: {error}") from error
        session.commit_transaction()
    return {"reply": "txn", "ops": steps}


def perform(op):
    client, w = primary(), sys.argv[2]
    data = client.test.get_collection("data", None, None, WriteConcern(int(w) if w.isdigit() else w), ReadConcern(sys.argv[3]))
    if op["f"] == "txn":
        return transact(client, data, op["ops"])
    key, is_number = {"_id": op["key"]}, op["object"] in ("register", "counter")
    if op["f"] == "read":
        value = (data.find_one(key) or {}).get("value")
        return {"reply": "read", "value": value} if is_number else {"reply": "read-list", "values": value or []}
    if op["f"] == "cas":
        if not data.update_one({**key, "value": op["from"]}, {"$set": {"value": op["to"]}}).matched_count:
            # A primary that has been deposed may have compared an old value.
            raise NoEffect("the register has another value")
        return {"reply": "swapped"}
    if op["f"] == "delete":
        if not data.delete_one(key).deleted_count:
            # A primary that has been deposed may have missed the write.
            raise NoEffect("the register is empty")
        return {"reply": "delete"}
    operator = "$set" if op["f"] == "write" else "$inc" if is_number else "$push"
    data.update_one(key, {operator: {"value": op["value"]}}, upsert=True)
    return {"reply": op["f"]}


def serve():
    print('{"type":"ready"}', flush=True)
    for op in map(json.loads, sys.stdin):
        try:
            with pymongo.timeout(int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000):
                completion = {"type": "ok", **perform(op)}
        except (NoEffect, PyMongoError) as error:
            is_refused = isinstance(error, NotPrimaryError) and error.details.get("code") == NOT_WRITABLE_PRIMARY
            has_no_effect = isinstance(error, NoEffect) or op["f"] == "read" or (is_refused and op["f"] != "txn")
            completion = {"type": "fail" if has_no_effect else "info", "reason": str(error)[:200]}
        print(json.dumps(completion), flush=True)


if len(sys.argv) == 3:
    try:
        # An earlier attempt may have initiated the replica set after its timeout.
        with pymongo.timeout(8):
            response = connect(sys.argv[1]).admin.command(json.loads(sys.argv[2]), allowable_errors=[ALREADY_INITIALIZED])
    except PyMongoError as error:
        sys.exit(str(error))
    print(json.dumps(response, default=str))
else:
    serve()
