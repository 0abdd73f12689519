"""A Raft key-value store as people write it themselves, with PreVote and CheckQuorum.

Followers refuse clients, each Raft message has a connection of its own, and a node logs only its changes of role.
Reads go through the log, like writes. There are no snapshots, and the members are fixed. Section numbers refer to
Ongaro's thesis, "Consensus: Bridging Theory and Practice".

Usage: kv.py ADDRESS MEMBERS DATA_DIRECTORY ELECTION_MS
"""

import asyncio
import json
import os
import random
import sys
from collections import defaultdict, namedtuple
from time import monotonic

RAFT_PORT = 7000
CLIENT_PORT = 8080
HEARTBEATS_PER_TIMEOUT = 5
ENTRIES_PER_MESSAGE = 64
NOT_LEADER = (503, "not the leader")

Entry = namedtuple("Entry", "term method key value", defaults=["", "", ""])


class Storage:
    """The term, the vote and the log. Each change is one line of a journal, which is synced at once."""

    def __init__(self, directory):
        self.term = 0
        self.vote = None
        self.log = [Entry(term=0)]  # Indexes begin at 1.
        self.file = open(f"{directory}/journal", "a+b")
        self.file.seek(0)
        # A crash may have left a part of the last line.
        content = self.file.read()
        content = content[: content.rfind(b"\n") + 1]
        self.file.truncate(len(content))
        for line in content.splitlines():
            self.change(*json.loads(line))
        os.fsync(self.file)
        parent = os.open(directory, os.O_RDONLY)
        os.fsync(parent)
        os.close(parent)

    def save_term(self, term, vote):
        self.save(term, vote, len(self.log), [])

    def save_entries(self, index, entries):
        """Replaces the log from this index on."""
        self.save(self.term, self.vote, index, entries)

    def save(self, *change):
        self.file.write(json.dumps(change).encode() + b"\n")
        self.file.flush()
        os.fsync(self.file)
        self.change(*change)

    def change(self, term, vote, index, entries):
        self.term = term
        self.vote = vote
        self.log[index:] = [Entry(*entry) for entry in entries]


class Node:
    def __init__(self, address, members, directory, election_ms):
        self.address = address
        self.peers = [member for member in members.split(",") if member != address]
        self.timeout = int(election_ms) / 1000
        self.storage = Storage(directory)
        self.log = self.storage.log
        self.role = None
        self.timer = None
        self.leader_heard_at = float("-inf")
        self.round = None  # Identifies a round of PreVotes, so that the grants of an earlier one do not count.
        self.supporters = set()
        # What a leader knows about each follower.
        self.next_index = {}
        self.match_index = {}
        self.heard_at = {}
        # Entries are applied as soon as they are committed.
        self.commit_index = 0
        self.values = {}
        self.waiting = defaultdict(list)  # For each index, the proposed entries with their clients' futures.
        self.deliveries = set()

    @property
    def term(self):
        return self.storage.term

    def last_position(self):
        return [self.log[-1].term, len(self.log) - 1]

    def is_majority_with(self, peers):
        return 2 * (len(peers) + 1) > len(self.peers) + 1

    def become(self, role):
        self.role = role
        self.supporters = set()
        print(f"became {role} in term {self.term}", file=sys.stderr)

    def set_timer(self, seconds, action):
        if self.timer:
            self.timer.cancel()
        self.timer = asyncio.get_running_loop().call_later(seconds, action)

    def reset_election_timer(self):
        self.set_timer(self.timeout * random.uniform(1, 2), self.ask_for_pre_votes)

    def step_down(self):
        if self.role == "leader":
            self.reset_election_timer()
        self.become("follower")

    def adopt_term(self, term):
        self.storage.save_term(term, None)
        self.step_down()

    def receive(self, peer, term, kind, arguments):
        if term < self.term:
            self.send(peer, "newer_term")
            return
        # A node that has a leader supports no other (4.2.3, 9.6).
        if kind in ("request_pre_vote", "request_vote") and self.has_leader():
            return
        if term > self.term:
            self.adopt_term(term)
        if kind != "newer_term":
            getattr(self, f"on_{kind}")(peer, *arguments)

    # Elections (3.4). A node begins a term only after a majority has said that it could win (9.6).

    def has_leader(self):
        return self.role == "leader" or monotonic() - self.leader_heard_at < self.timeout

    def ask_for_pre_votes(self):
        self.become("pre-candidate")
        self.reset_election_timer()
        self.round = random.getrandbits(64)
        for peer in self.peers:
            self.send(peer, "request_pre_vote", self.round, self.last_position())

    def on_request_pre_vote(self, peer, its_round, position):
        if position >= self.last_position():
            self.send(peer, "pre_vote", its_round)

    def on_pre_vote(self, peer, its_round):
        if self.role == "pre-candidate" and its_round == self.round:
            self.supporters.add(peer)
            if self.is_majority_with(self.supporters):
                self.campaign()

    def campaign(self):
        self.storage.save_term(self.term + 1, self.address)
        self.become("candidate")
        self.reset_election_timer()
        for peer in self.peers:
            self.send(peer, "request_vote", self.last_position())

    def on_request_vote(self, peer, position):
        if self.storage.vote in (None, peer) and position >= self.last_position():
            self.storage.save_term(self.term, peer)
            self.reset_election_timer()
            self.send(peer, "vote")

    def on_vote(self, peer):
        if self.role == "candidate":
            self.supporters.add(peer)
            if self.is_majority_with(self.supporters):
                self.lead()

    # Replication (3.5).

    def lead(self):
        self.become("leader")
        self.next_index = dict.fromkeys(self.peers, len(self.log))
        self.match_index = dict.fromkeys(self.peers, 0)
        self.heard_at = dict.fromkeys(self.peers, monotonic())
        # Entries of earlier terms are committed only together with one of this term (3.6.2).
        self.storage.save_entries(len(self.log), [Entry(self.term)])
        self.heartbeat()

    def has_quorum(self):
        return self.is_majority_with([peer for peer in self.peers if monotonic() - self.heard_at[peer] < 2 * self.timeout])

    def heartbeat(self):
        # CheckQuorum (6.2).
        if not self.has_quorum():
            self.step_down()
            return
        self.set_timer(self.timeout / HEARTBEATS_PER_TIMEOUT, self.heartbeat)
        for peer in self.peers:
            self.replicate(peer)

    def replicate(self, peer):
        previous = self.next_index[peer] - 1
        entries = self.log[previous + 1 : previous + 1 + ENTRIES_PER_MESSAGE]
        self.send(peer, "append", previous, self.log[previous].term, entries, self.commit_index)

    def on_append(self, peer, previous, previous_term, entries, commit_index):
        if self.role != "follower":
            self.step_down()
        self.leader_heard_at = monotonic()
        self.reset_election_timer()
        if previous >= len(self.log) or self.log[previous].term != previous_term:
            self.send(peer, "mismatch", self.commit_index)
            return
        # Messages can overtake each other, so only a conflict may shorten the log.
        for offset, entry in enumerate(entries):
            index = previous + 1 + offset
            if not self.has_entry(index, Entry(*entry)):
                self.storage.save_entries(index, entries[offset:])
                break
        matched = previous + len(entries)
        self.commit(min(commit_index, matched))
        self.send(peer, "appended", matched)

    def has_entry(self, index, entry):
        return index < len(self.log) and self.log[index].term == entry.term

    def on_mismatch(self, peer, its_commit_index):
        if self.role == "leader":
            self.heard_at[peer] = monotonic()
            # Committed entries are the same in all logs. The next heartbeat sends the rest.
            self.next_index[peer] = min(self.next_index[peer], its_commit_index + 1)

    def on_appended(self, peer, index):
        if self.role != "leader":
            return
        self.heard_at[peer] = monotonic()
        if index <= self.match_index[peer]:
            return
        self.match_index[peer] = index
        self.next_index[peer] = index + 1
        for candidate in self.match_index.values():
            copies = [other for other in self.peers if self.match_index[other] >= candidate]
            if self.is_majority_with(copies) and self.log[candidate].term == self.term:
                self.commit(candidate)
        if index < len(self.log) - 1:
            self.replicate(peer)

    # The state machine and its clients.

    def commit(self, index):
        while self.commit_index < index:
            self.commit_index += 1
            entry = self.log[self.commit_index]
            response = self.apply(entry)
            for proposed, future in self.waiting.pop(self.commit_index, []):
                future.set_result(response if self.has_survived(proposed, entry) else NOT_LEADER)

    def has_survived(self, proposed, committed):
        """Another leader may have put its own entry at the index for which a client waits."""
        return proposed.term == committed.term

    def apply(self, entry):
        if entry.method == "PUT":
            self.values[entry.key] = entry.value
            return 200, ""
        return self.read(entry.key)

    def read(self, key):
        if key in self.values:
            return 200, self.values[key]
        return 404, ""

    def propose(self, entry):
        """Returns the future of the response."""
        index = len(self.log)
        future = asyncio.get_running_loop().create_future()
        self.waiting[index].append((entry, future))
        self.storage.save_entries(index, [entry])
        for peer in self.peers:
            # The others get the entry after they have acknowledged the earlier ones.
            if self.next_index[peer] == index:
                self.replicate(peer)
        return future

    async def execute(self, method, key, value):
        if key == "status":
            return 200, json.dumps({"term": self.term, "role": self.role, "commit": self.commit_index})
        if self.role != "leader":
            return NOT_LEADER
        return await self.propose(Entry(self.term, method, key, value))

    # The network.

    def send(self, peer, kind, *arguments):
        message = json.dumps([self.address, self.term, kind, arguments]).encode()
        # The event loop keeps only a weak reference to a task.
        delivery = asyncio.create_task(self.deliver(peer, message))
        self.deliveries.add(delivery)
        delivery.add_done_callback(self.deliveries.discard)

    async def deliver(self, peer, message):
        try:
            _, writer = await asyncio.wait_for(asyncio.open_connection(peer, RAFT_PORT), self.timeout)
        except (OSError, asyncio.TimeoutError):
            return  # Raft tolerates lost messages.
        writer.write(message)
        writer.close()

    async def serve_peer(self, reader, writer):
        try:
            message = json.loads(await reader.read())
        except (OSError, ValueError):
            return  # The sender has died before the end of its message.
        finally:
            writer.close()
        self.receive(*message)

    async def serve_client(self, reader, writer):
        """Answers the HTTP requests `GET /KEY` and `PUT /KEY/VALUE`."""
        try:
            while True:
                request = await reader.readuntil(b"\r\n\r\n")
                method, path = request.decode().split()[:2]
                key, _, value = path[1:].partition("/")
                status, body = await self.execute(method, key, value)
                writer.write(f"HTTP/1.1 {status} -\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
        except (ConnectionError, EOFError):
            writer.close()

    async def run(self):
        self.become("follower")
        self.reset_election_timer()
        peers = await asyncio.start_server(self.serve_peer, self.address, RAFT_PORT)
        clients = await asyncio.start_server(self.serve_client, self.address, CLIENT_PORT)
        await asyncio.gather(peers.serve_forever(), clients.serve_forever())


if __name__ == "__main__":
    asyncio.run(Node(*sys.argv[1:]).run())
