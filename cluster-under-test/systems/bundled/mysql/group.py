"""Runs beside mysqld, and does what an operator does: it starts the group, and makes its server join it.

If no server is in a group, it waits until all servers answer, and bootstraps the one that has all transactions
("Restarting a Group" in MySQL's manual). A server never starts a group while another one is unreachable.
"""

import pymysql

from agent import ME, MEMBERS, is_subset, log, query, repeat, transactions

STATE = "SELECT member_state FROM performance_schema.replication_group_members WHERE member_id = @@server_uuid"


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
    sets = {host: transactions(host, "group_replication_applier") for host in MEMBERS}
    complete = (host for host in MEMBERS if all(is_subset(other, sets[host]) for other in sets.values()))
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


repeat(step)
