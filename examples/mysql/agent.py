"""Runs beside mysqld, and does what an operator does: it starts the group, and makes its server join it.

    agent.py ADDRESS ADDRESS,ADDRESS,…

If no server is in a group, it waits until all servers answer, and bootstraps the one that has all transactions
("Restarting a Group" in MySQL's manual). A server never starts a group while another one is unreachable.
"""

import sys
import time

import pymysql

ME, MEMBERS = sys.argv[1], sys.argv[2].split(",")
CANNOT_CONNECT = 2003
STATE = "SELECT member_state FROM performance_schema.replication_group_members WHERE member_id = @@server_uuid"
# Includes the transactions that the server has received, but not yet applied.
TRANSACTIONS = """SELECT GTID_SUBTRACT(CONCAT_WS(',', @@gtid_executed, (SELECT received_transaction_set
    FROM performance_schema.replication_connection_status WHERE channel_name = 'group_replication_applier')), '')"""
connections = {}


def log(text):
    sys.stderr.write(f"agent: {text}\n")


def query(host, statement, *arguments):
    """Returns the first value of the result, if there is one."""
    try:
        if host not in connections:
            connections[host] = pymysql.connect(
                host=host, user="admin", autocommit=True, ssl_disabled=True,
                connect_timeout=1, read_timeout=None if host == ME else 2,
            )
        with connections[host].cursor() as cursor:
            cursor.execute(statement, arguments or None)
            return (cursor.fetchone() or [None])[0]
    except pymysql.Error:
        connections.pop(host, None)
        raise


def state(host):
    try:
        return query(host, STATE) or "OFFLINE"
    except pymysql.Error:
        return "UNREACHABLE"


def start(bootstrap):
    log("bootstraps the group" if bootstrap else "joins the group")
    query(ME, "SET GLOBAL group_replication_bootstrap_group = %s", "ON" if bootstrap else "OFF")
    query(ME, "START GROUP_REPLICATION USER = 'admin'")


def most_advanced():
    """Returns the first server that has the transactions of all servers, or None if they have diverged."""
    sets = {host: query(host, TRANSACTIONS) for host in MEMBERS}
    complete = (host for host in MEMBERS if all(query(ME, "SELECT GTID_SUBSET(%s, %s)", s, sets[host]) for s in sets.values()))
    return next(complete, None)


def step():
    own = state(ME)
    if own == "ERROR":
        query(ME, "STOP GROUP_REPLICATION")
    if own == "ONLINE" and query(ME, "SELECT @@offline_mode"):
        query(ME, "SET GLOBAL offline_mode = OFF")
    if own != "OFFLINE":
        return
    states = [state(host) for host in MEMBERS]
    if "ONLINE" in states:
        start(bootstrap=False)
    elif set(states) == {"OFFLINE"} and most_advanced() == ME:
        start(bootstrap=True)


while True:
    try:
        step()
    except pymysql.Error as error:
        if error.args[0] != CANNOT_CONNECT:
            log(error)
    time.sleep(0.5)
