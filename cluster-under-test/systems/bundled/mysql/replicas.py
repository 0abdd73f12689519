"""Runs beside mysqld. On the last node, it is the operator who replaces a failed primary; this node is never the primary.

    replicas.py ADDRESS ADDRESS,ADDRESS,… FILE async|semi-sync

The steps follow "Switching Sources During Failover" in MySQL's manual. A semi-synchronous commit is on only one replica, so
a failover needs all replicas. They stop receiving and apply their relay logs, and all catch up with the most advanced one.
A primary that is cut off accepts writes until the operator reaches it. If it has transactions that its successor lacks, it
loses them. FILE has the address of the primary.
"""

import os
import sys
import time
from pathlib import Path

import pymysql

from agent import ME, MEMBERS, is_subset, log, query, repeat, transactions

FILE, IS_SEMI_SYNC = Path(sys.argv[3]), sys.argv[4] == "semi-sync"
FAILURE_S = 2
SOURCE = """SELECT host FROM performance_schema.replication_connection_configuration
    JOIN performance_schema.replication_connection_status AS io USING (channel_name)
    JOIN performance_schema.replication_applier_status AS applier USING (channel_name)
    WHERE io.service_state != 'OFF' AND applier.service_state = 'ON'"""


def is_writable(host):
    try:
        return not query(host, "SELECT @@super_read_only OR @@offline_mode")
    except pymysql.Error:
        return False


def wait_for(host, wanted):
    while query(host, "SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 1)", wanted):
        if not query(host, "SELECT COUNT(*) FROM performance_schema.replication_applier_status WHERE service_state = 'ON'"):
            raise pymysql.Error(0, f"{host} has stopped applying")


def fence(host):
    """Makes a server stop acknowledging, and returns its position."""
    # This disconnects the clients. Otherwise the next statement would acknowledge their commits.
    query(host, "SET GLOBAL offline_mode = ON")
    query(host, "SET GLOBAL rpl_semi_sync_source_enabled = OFF")
    query(host, "SET GLOBAL super_read_only = ON")
    if query(host, "SELECT COUNT(*) FROM performance_schema.replication_connection_configuration"):
        query(host, "STOP REPLICA IO_THREAD")
        query(host, "START REPLICA SQL_THREAD")
        wait_for(host, transactions(host, ""))
        query(host, "STOP REPLICA")
        query(host, "RESET REPLICA ALL")
    ranges = (text.split(":")[1].split("-") for text in transactions(host, "").split(",") if text)
    return query(host, "SELECT MAX(epoch) FROM test.epochs") or 0, sum(int(ends[-1]) for ends in ranges)


def follow(host, source):
    fence(host)
    if not is_subset(transactions(host, ""), transactions(source, "")):
        log(f"rebuilds {host}, which has transactions that {source} lacks")
        query(host, "SET GLOBAL super_read_only = OFF")
        query(host, "SET sql_log_bin = 0")
        for table in ("epochs", "numbers", "lists"):
            query(host, f"DELETE FROM test.{table}")
        query(host, "SET sql_log_bin = 1")
        query(host, "RESET BINARY LOGS AND GTIDS")
        query(host, "SET GLOBAL super_read_only = ON")
    options = "SOURCE_USER = 'admin', SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 0, SOURCE_SSL = 0"
    query(host, f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, {options}", source)
    query(host, "START REPLICA")
    query(host, "SET GLOBAL offline_mode = OFF")


def fail_over(replicas):
    for host in replicas:
        query(host, "SELECT 1")
    positions = {host: fence(host) for host in replicas}
    best, successor = max(replicas, key=positions.get), replicas[0]
    log(f"promotes {successor}; the positions are {positions}")
    for host in set(replicas) - {best}:
        follow(host, best)
        wait_for(host, transactions(best, ""))
    with FILE.with_suffix(".new").open("w") as file:
        file.write(successor)
        file.flush()
        os.fsync(file.fileno())
    FILE.with_suffix(".new").replace(FILE)
    directory = os.open(FILE.parent, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)
    fence(successor)
    for host in replicas[1:]:
        follow(host, successor)
    query(successor, "SET GLOBAL rpl_semi_sync_source_enabled = %s", "ON" if IS_SEMI_SYNC else "OFF")
    query(successor, "SET GLOBAL read_only = OFF")
    query(successor, "INSERT INTO test.epochs VALUES (%s)", positions[best][0] + 1)
    query(successor, "SET GLOBAL offline_mode = OFF")


class Agent:
    was_writable, heard_at = False, time.monotonic()

    def step(self):
        if is_writable(ME) != self.was_writable:
            self.was_writable = not self.was_writable
            log("accepts writes" if self.was_writable else "refuses writes")
        if ME != MEMBERS[-1]:
            return
        primary = FILE.read_text() if FILE.exists() else None
        replicas = [host for host in MEMBERS if host != primary]
        # A statement that had timed out may arrive late, and turn the waiting off.
        if primary and is_writable(primary) and query(primary, "SELECT @@rpl_semi_sync_source_enabled") == IS_SEMI_SYNC:
            for host in reversed(replicas):
                self.heard_at = time.monotonic()
                if query(host, SOURCE) != primary:
                    follow(host, primary)
        elif time.monotonic() - self.heard_at > FAILURE_S:
            fail_over(replicas)


repeat(Agent().step)
