"""A client of PostgreSQL for `[client.lines]`. Each operation is one statement. Nothing is retried.

    client.py HOST,HOST,...

The client uses the first host that is a primary, as libpq does for applications, and stays there until a statement fails.
"""

import json
import os
import select
import sys
import time

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ

HOSTS = sys.argv[1].split(",")
TIMEOUT = int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000

# A deposed primary still answers queries, and a commit can become visible before a standby has it. So a read rewrites its row, and
# waits for the standby like any other commit.
UPSERT = "INSERT INTO {} AS old VALUES (%(key)s, {}) ON CONFLICT (k) DO UPDATE SET v = {} RETURNING v"
READ = UPSERT.format("numbers", "NULL", "old.v")
READ_LIST = UPSERT.format("lists", "'{}'", "old.v")
WRITE = UPSERT.format("numbers", "%(value)s", "excluded.v")
INCREMENT = UPSERT.format("numbers", "%(value)s", "coalesce(old.v, 0) + excluded.v")
APPEND = UPSERT.format("lists", "ARRAY[%(value)s]", "old.v || excluded.v")
SWAP = "UPDATE numbers SET v = %(to)s WHERE k = %(key)s AND v = %(from)s RETURNING v"


def wait(connection, deadline):
    while (state := connection.poll()) != POLL_OK:
        sockets = ([connection], []) if state == POLL_READ else ([], [connection])
        if not any(select.select(*sockets, [], max(0, deadline - time.monotonic()))):
            raise psycopg2.OperationalError("timeout")


def connect():
    for host in HOSTS:
        try:
            options = {"user": "postgres", "target_session_attrs": "primary", "sslmode": "disable", "gssencmode": "disable"}
            connection = psycopg2.connect(host=host, async_=True, **options)
            wait(connection, time.monotonic() + min(0.5, TIMEOUT / len(HOSTS)))
            return connection
        except psycopg2.Error:
            pass
    # Each attempt costs the servers a process.
    time.sleep(min(0.3, TIMEOUT / 10))
    return None


def perform(connection, op, deadline):
    is_number = op["object"] in ("register", "counter")
    statements = {"read": READ, "write": WRITE, "cas": SWAP, "add": INCREMENT} if is_number else {"read": READ_LIST}
    cursor = connection.cursor()
    cursor.execute(statements.get(op["f"], APPEND), op)
    wait(connection, deadline)
    if connection.notices:
        # If its wait for the standby is cancelled, a commit succeeds with a warning.
        raise psycopg2.OperationalError(connection.notices[-1])
    row = cursor.fetchone()
    if row is None:
        return {"type": "fail", "reason": "the register has another value"}
    if op["f"] != "read":
        return {"type": "ok", "reply": "swapped" if op["f"] == "cas" else op["f"]}
    return {"type": "ok", "reply": "read", "value": row[0]} if is_number else {"type": "ok", "reply": "read-list", "values": row[0]}


def main():
    connection = None
    print('{"type":"ready"}', flush=True)
    for op in map(json.loads, sys.stdin):
        deadline = time.monotonic() + TIMEOUT
        try:
            connection = connection or connect()
            completion = perform(connection, op, deadline) if connection else {"type": "fail", "reason": "no host is a primary"}
        except psycopg2.Error as error:
            connection.close()
            completion, connection = {"type": "fail" if op["f"] == "read" else "info", "reason": str(error)}, None
        print(json.dumps(completion), flush=True)


main()
