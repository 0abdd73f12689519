"""What the agents `group.py` and `replicas.py` share. Their arguments begin with `ADDRESS ADDRESS,ADDRESS,…`."""

import sys
import time

import pymysql

ME, MEMBERS = sys.argv[1], sys.argv[2].split(",")
CANNOT_CONNECT = 2003
connections = {}


def log(text):
    sys.stderr.write(f"agent: {text}\n")


def query(host, statement, *arguments):
    """Returns the first value of the result, if there is one."""
    try:
        if host not in connections:
            connections[host] = pymysql.connect(
                host=host, user="admin", autocommit=True, ssl_disabled=True,
                connect_timeout=1, read_timeout=None if host == ME else 5,
            )
        with connections[host].cursor() as cursor:
            cursor.execute(statement, arguments or None)
            return (cursor.fetchone() or [None])[0]
    except pymysql.Error:
        connections.pop(host, None)
        raise


def transactions(host, channel):
    """Returns the set of the transactions that a server has applied or received."""
    received = "SELECT received_transaction_set FROM performance_schema.replication_connection_status WHERE channel_name = %s"
    return query(host, f"SELECT GTID_SUBTRACT(CONCAT_WS(',', @@gtid_executed, ({received})), '')", channel)


def is_subset(some, others):
    return query(ME, "SELECT GTID_SUBSET(%s, %s)", some, others)


def repeat(step):
    while True:
        try:
            step()
        except pymysql.Error as error:
            if error.args[0] != CANNOT_CONNECT:
                log(error)
        time.sleep(0.5)
