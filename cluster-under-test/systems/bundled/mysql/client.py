"""A client of MySQL for `[client.lines]`. Each operation is one transaction. Nothing is retried.

    client.py ADDRESS true|false group|replicas    true: the own node answers reads, even if it is not the primary

The client asks its own node for the primary, and stays with that server until a statement fails.
"""

import json
import os
import sys

import pymysql

ADDRESS, READS_LOCALLY, IS_GROUP = sys.argv[1], sys.argv[2] == "true", sys.argv[3] == "group"
SOURCE = "SELECT IF(@@read_only, MAX(host), @@report_host) FROM performance_schema.replication_connection_configuration"
MEMBERS = "SELECT member_host, member_role FROM performance_schema.replication_group_members WHERE member_state = 'ONLINE'"
# The server is read-only; a deadlock.
REFUSALS = (1290, 1213)

WRITE = "INSERT INTO numbers VALUES (%(key)s, %(value)s) ON DUPLICATE KEY UPDATE v = %(value)s"
INCREMENT = "INSERT INTO numbers VALUES (%(key)s, %(value)s) ON DUPLICATE KEY UPDATE v = v + %(value)s"
APPEND = "INSERT INTO lists VALUES (%(key)s, %(value)s) ON DUPLICATE KEY UPDATE v = CONCAT(v, ',', %(value)s)"
SWAP = "UPDATE numbers SET v = %(to)s WHERE k = %(key)s AND v = %(from)s"


class Rejected(Exception):
    """The operation has no effect."""


def connect(host):
    options = {"autocommit": True, "connect_timeout": 0.5, "read_timeout": int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000, "ssl_disabled": True}
    return pymysql.connect(host=host, user="client", database="test", **options).cursor()


def connect_to_primary():
    """Returns a cursor for updates and a cursor for reads."""
    try:
        own = connect(ADDRESS)
        if IS_GROUP:
            own.execute(MEMBERS)
            roles = dict(own.fetchall())
            primary = ADDRESS in roles and next((host for host, role in roles.items() if role == "PRIMARY"), None)
        else:
            own.execute(SOURCE)
            primary = own.fetchone()[0]
        if not primary:
            raise Rejected("the node knows no primary")
        writer = own if primary == ADDRESS else connect(primary)
    except pymysql.Error as error:
        raise Rejected(f"no connection: {error.args[0]}") from error
    return writer, own if READS_LOCALLY else writer


def read_list(cursor, key):
    cursor.execute("SELECT v FROM lists WHERE k = %s", [key])
    return [int(element) for (text,) in cursor.fetchall() for element in text.split(",")]


def transact(cursor, steps):
    try:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        cursor.execute("BEGIN")
        for step in steps:
            if step[0] == "r":
                step[2] = read_list(cursor, step[1])
            else:
                cursor.execute(APPEND, {"key": step[1], "value": step[2]})
    except pymysql.Error as error:
        raise Rejected(f"before the commit: {error}") from error
    cursor.execute("COMMIT")
    return {"reply": "txn", "ops": steps}


def perform(writer, reader, op):
    if op["f"] in ("read", "txn") and not IS_GROUP and not READS_LOCALLY:
        # A deposed primary still answers. After a commit, a read is as reliable as a write.
        writer.execute(INCREMENT, {"key": f"barrier-{os.getpid()}", "value": 1})
    if op["f"] == "txn":
        return transact(writer, op["ops"])
    is_number = op["object"] in ("register", "counter")
    if op["f"] == "read" and not is_number:
        return {"reply": "read-list", "values": read_list(reader, op["key"])}
    if op["f"] == "read":
        reader.execute("SELECT MAX(v) FROM numbers WHERE k = %(key)s", op)
        return {"reply": "read", "value": reader.fetchone()[0]}
    if op["f"] == "cas":
        if not writer.execute(SWAP, op):
            raise Rejected("the register has another value")
        return {"reply": "swapped"}
    writer.execute(WRITE if op["f"] == "write" else INCREMENT if is_number else APPEND, op)
    return {"reply": op["f"]}


def main():
    cursors = None
    print('{"type":"ready"}', flush=True)
    for op in map(json.loads, sys.stdin):
        try:
            cursors = cursors or connect_to_primary()
            completion = {"type": "ok", **perform(*cursors, op)}
        except Rejected as error:
            completion, cursors = {"type": "fail", "reason": str(error)}, None
        except pymysql.Error as error:
            has_no_effect = op["f"] == "read" or error.args[0] in REFUSALS
            completion, cursors = {"type": "fail" if has_no_effect else "info", "reason": str(error)}, None
        print(json.dumps(completion), flush=True)


main()
