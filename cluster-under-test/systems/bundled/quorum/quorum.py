"""A store without a leader: each of n nodes is a replica, a write waits for w of them, and a read for r.

The node that receives a command coordinates it. A replica has one function, `merge`, which combines a state with its
own and returns the result. The state of a register is `[version, value]`, and the greater one wins. The state of a set
is its sorted elements, and merging is the union. The state of a key that was never written is `[]`.

    w + r <= n             A read can miss a completed write. So can the next write to a register, which may then get a
                           lower version and be lost.
    w + r > n              A read sees every write that completed before it began. But it may see an incomplete write
                           that a later read misses, so the store is not linearizable.
    and with read repair   A read stores its result on a write quorum before it returns. The store is linearizable
                           (for registers: Attiya, Bar-Noy and Dolev 1995; Lynch and Shvartsman 1997).

There is no compare-and-set, which needs consensus, and no repair in the background.
"""

import functools
import os
import signal
import threading
from pathlib import Path

import resp
import rpc
from journal import Journal

MEMBERS = os.environ["MEMBERS"].split(",")
W, R = int(os.environ["W"]), int(os.environ["R"])
READ_REPAIR = os.environ["READ_REPAIR"] == "on"
TIMEOUT_S = 1.5
# A read of a set fails if concurrent writes change the set in each of this many rounds.
REPAIR_ROUNDS_MAX = 10

COMBINE = {"register": max, "set": lambda one, other: sorted({*one, *other})}


class Replica:
    def __init__(self, path):
        self.lock = threading.Lock()
        self.states = {}
        self.journal = Journal(path, self.apply)

    def apply(self, kind, key, state):
        """Returns whether the state of the key has changed."""
        old = self.states.get((kind, key), [])
        self.states[kind, key] = COMBINE[kind](old, state)
        return self.states[kind, key] != old

    def merge(self, kind, key, state):
        with self.lock:
            if self.apply(kind, key, state):
                self.journal.append(kind, key, state)
            return self.states[kind, key]


class NoQuorum(Exception):
    pass


def exchange(quorum, kind, key, state):
    """Sends the state to all replicas, and combines the states of the first `quorum` that respond."""
    states = rpc.gather(MEMBERS, TIMEOUT_S, "merge", kind, key, state, enough=quorum)
    if len(states) < quorum:
        raise NoQuorum(f"{len(states)} of {quorum} replicas responded")
    return functools.reduce(COMBINE[kind], states.values())


def read_register(key):
    state = exchange(R, "register", key, [])
    if READ_REPAIR:
        exchange(W, "register", key, state)
    return state[1] if state else None


def write_register(key, value):
    latest = exchange(R, "register", key, [])
    # Concurrent writes may choose the same version. All replicas then keep the greater value.
    exchange(W, "register", key, [latest[0] + 1 if latest else 1, value])


def read_set(key):
    elements = exchange(R, "set", key, [])
    if not READ_REPAIR:
        return elements
    # One round is not enough: two concurrent reads could return {a} and {b}, which no order of the writes explains.
    # If w + r > n, the larger quorum is a majority. Of two sets that a majority held, one contains the other.
    for _ in range(REPAIR_ROUNDS_MAX):
        sent, elements = elements, exchange(max(W, R), "set", key, elements)
        if elements == sent:
            return elements
    raise NoQuorum("the replicas did not agree")


def execute(command, key, value=None):
    try:
        if command == "GET":
            return resp.value(read_register(key))
        if command == "SMEMBERS":
            return resp.value(read_set(key))
        if command == "SET":
            write_register(key, value)
        else:
            exchange(W, "set", key, [value])
        return resp.written(command)
    except NoQuorum as error:
        # A write is not undone on the replicas that it has reached.
        return resp.uncertain(error)


rpc.serve(Replica(Path(os.environ["DATA"], "journal")).merge)
resp.serve(execute)
signal.pause()
