"""Performs the operations of transfers.py. For another database, replace `Database` by its driver."""

import json
import socket
import struct
import sys

LEADER, OPEN, EXECUTE, QUERY = 0, 3, 8, 9
BUSY = 5


class Refused(Exception):
    """The statement had no effect."""


class Database:
    """The few requests of dqlite's wire protocol that this example needs. Its words have eight bytes."""

    def __init__(self, addresses):
        # A node that has just joined gets no log, and so knows no leader.
        for address in addresses.split(","):
            self.connect(address)
            if leader := self.ask(LEADER, "")[8:].split(b"\0")[0].decode():
                break
        self.connect(leader)
        self.ask(OPEN, "bank", 0, "volatile")

    def connect(self, address):
        host, port = address.split(":")
        self.stream = socket.create_connection((host, port)).makefile("rwb")
        self.stream.write(struct.pack("<Q", 1))

    def ask(self, kind, *fields):
        texts = [field.encode() if field else b"" for field in fields]
        body = b"".join(text + bytes(8 - len(text) % 8) for text in texts)
        self.stream.write(struct.pack("<II", len(body) // 8, kind) + body)
        self.stream.flush()
        words, kind = struct.unpack("<IB3x", self.stream.read(8))
        body = self.stream.read(8 * words)
        if kind == 0:
            raise (Refused if body[0] == BUSY else OSError)(body[8:].strip(b"\0").decode())
        return body


def perform(database, op):
    if op["f"] == "read":
        row = database.ask(QUERY, 0, "SELECT json_group_array(balance) AS b FROM accounts")
        return json.loads(row[24:].split(b"\0")[0])
    update = "UPDATE accounts SET balance = balance + {} WHERE id = {};"
    amount = op["value"]["amount"]
    sql = update.format(-amount, op["value"]["from"]) + update.format(amount, op["value"]["to"])
    database.ask(EXECUTE, 0, f"BEGIN IMMEDIATE; {sql} COMMIT" if mode == "on" else sql)


addresses, mode = sys.argv[1:]
if mode == "create":
    rows = " UNION ALL ".join(f"SELECT {number} AS id, 100 AS balance" for number in range(5))
    Database(addresses).ask(EXECUTE, 0, f"CREATE TABLE IF NOT EXISTS accounts AS {rows}")
    sys.exit()

database = None
print('{"type":"ready"}', flush=True)
for op in map(json.loads, sys.stdin):
    try:
        database = database or Database(addresses)
        completion = {"type": "ok", "value": perform(database, op)}
    except Exception as error:
        # After any other error, a transfer may have been committed all the same.
        had_no_effect = not database or not op["writes"] or isinstance(error, Refused)
        completion = {"type": "fail" if had_no_effect else "info", "reason": repr(error)}
        database = None
    print(json.dumps(completion), flush=True)
