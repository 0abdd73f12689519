"""A client of OVSDB (RFC 7047) for registers, counters and sets. Usage: client.py ADDRESS PORT

The client sends each transaction once.
"""

import json
import os
import socket
import sys
import time

TIMEOUT_S = int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000
# Any server answers a read-only transaction from its own data, which may be old (ovsdb(7), "Understanding Cluster
# Consistency"). These operations turn a read into an update, which a majority must accept.
BARRIER = [{"op": "delete", "table": "Barrier", "where": []}, {"op": "insert", "table": "Barrier", "row": {}}]


class Rejected(Exception):
    """The server reports that the transaction has no effect."""


class Connection:
    def __init__(self, address):
        self.socket = socket.create_connection(address, TIMEOUT_S)
        self.deadline = None
        self.received = ""

    def send(self, **message):
        self.socket.sendall(json.dumps(message).encode())

    def receive(self):
        while True:
            try:
                message, end = json.JSONDecoder().raw_decode(self.received)
            except ValueError:
                self.socket.settimeout(max(self.deadline - time.monotonic(), 0.001))
                data = self.socket.recv(65536)
                if not data:
                    raise ConnectionError("the server closed the connection") from None
                self.received += data.decode()
                continue
            self.received = self.received[end:]
            if message.get("method") != "echo":
                return message
            self.send(id=message["id"], result=message["params"], error=None)

    def transact(self, *operations):
        self.send(id=0, method="transact", params=["KV", *operations])
        response = self.receive()
        for result in [response, *(response.get("result") or [])]:
            # A `wait` with a timeout of 0 is a condition.
            if result and result.get("error") == "timed out":
                raise Rejected("the condition does not hold")
            if result and result.get("error"):
                raise RuntimeError(json.dumps(result))
        return response["result"]


def perform(connection, kind, op):
    table = "Sets" if kind == "set" else "Values"
    row = {"table": table, "where": [["key", "==", op["key"]]]}
    select = {"op": "select", **row, "columns": ["value"]}

    def expect(*rows):
        return {"op": "wait", **row, "timeout": 0, "columns": ["value"], "until": "==", "rows": rows}

    def insert(value):
        return {"op": "insert", "table": table, "row": {"key": op["key"], "value": value}}

    def update(*operations):
        # The server stores the comment in its log, where log.py finds it.
        connection.transact(*operations, {"op": "comment", "comment": json.dumps(op)})

    if op["f"] == "read":
        rows = connection.transact(select, *BARRIER)[0]["rows"]
        if kind != "set":
            return {"reply": "read", "value": rows[0]["value"] if rows else None}
        # A set is ["set", [1, 2]], or its only element.
        value = rows[0]["value"] if rows else ["set", []]
        return {"reply": "read-list", "values": value[1] if isinstance(value, list) else [value]}
    if op["f"] == "write":
        update({"op": "delete", **row}, insert(op["value"]))
        return {"reply": "write"}
    if op["f"] == "cas":
        update(expect({"value": op["from"]}), {"op": "update", **row, "row": {"value": op["to"]}})
        return {"reply": "swapped"}
    # Counters and sets are never deleted, so a row that this server has seen still exists.
    if connection.transact(select)[0]["rows"]:
        update({"op": "mutate", **row, "mutations": [["value", "insert" if kind == "set" else "+=", op["value"]]]})
    else:
        update(expect(), insert(op["value"]))
    return {"reply": "add"}


def main():
    connection = None
    print('{"type":"ready"}', flush=True)
    for line in sys.stdin:
        op = json.loads(line)
        deadline = time.monotonic() + TIMEOUT_S
        try:
            connection = connection or Connection((sys.argv[1].encode(), sys.argv[2]))
            connection.deadline = deadline
            completion = {"type": "ok", **perform(connection, op.pop("object"), op)}
        except Rejected as error:
            completion = {"type": "fail", "reason": str(error)}
        except (OSError, RuntimeError) as error:
            completion = {"type": "info" if connection and op["f"] != "read" else "fail", "reason": str(error)}
            connection = None
        print(json.dumps(completion), flush=True)


main()
