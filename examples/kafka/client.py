"""A client of one partition of Kafka for `[client.lines]`. It uses the wire protocol, to know the fate of each request.

    client.py ADDRESS 1|all none|plain|idempotent    performs operations at the leader that this node knows
    client.py ADDRESS create REPLICAS                creates the topic on the first brokers

Each update is a record. Consumers may lag behind, so a read first appends an empty record, and consumes the log up to it.
A lost, duplicated or reordered record then changes the result of the read.
"""

import io
import json
import os
import socket
import struct
import sys
import time

PRODUCE, FETCH, METADATA, CREATE_TOPICS, INIT_PRODUCER_ID = (0, 3), (1, 4), (3, 4), (19, 2), (22, 0)
NOT_ENOUGH_REPLICAS, TOPIC_ALREADY_EXISTS = 19, 36
TOPIC = struct.pack(">ih7s", 1, 7, b"records")
CRC = list(range(256))
for _ in range(8):
    CRC = [value >> 1 ^ 0x82F63B78 * (value & 1) for value in CRC]


class NoEffect(Exception):
    """The operation has not changed anything, and never will."""


class Reader(io.BytesIO):
    def take(self, form):
        return struct.unpack(">" + form, self.read(struct.calcsize(">" + form)))

    def text(self):
        return self.read(max(self.take("h")[0], 0)).decode()


def batch(value, producer, sequence):
    """Returns a record batch of version 2 with one record, whose value has fewer than 58 bytes."""
    record, now = bytes([0, 0, 0, 1, 2 * len(value)]) + value + b"\0", int(time.time() * 1000)
    body, crc = struct.pack(">hiqqqhiiB", 0, 0, now, now, *producer, sequence, 1, 2 * len(record)) + record, 0xFFFFFFFF
    for byte in body:
        crc = CRC[(crc ^ byte) & 255] ^ crc >> 8
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc ^ 0xFFFFFFFF) + body


class Broker:
    def __init__(self, address, deadline):
        self.socket = socket.create_connection((address, 9092), max(deadline - time.monotonic(), 0.001))
        self.input = self.socket.makefile("rb")

    def call(self, api, body, deadline):
        self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
        self.socket.sendall(struct.pack(">ihhih", len(body) + 10, *api, 0, -1) + body)
        size = int.from_bytes(self.input.read(4), "big")
        if not size or len(response := self.input.read(size)) < size:
            raise ConnectionError("the broker has closed the connection")
        return Reader(response[4:])


class Client:
    def __init__(self, address, acks, retries):
        self.address, self.acks, self.retries = address, 1 if acks == "1" else -1, retries
        self.leader, self.producer, self.sequence, self.deadline = None, None, 0, 0

    def connect(self):
        response = Broker(self.address, self.deadline).call(METADATA, TOPIC + b"\0", self.deadline)
        hosts = {}
        for _ in range(response.take("ii")[1]):
            (broker,), host, _, _ = response.take("i"), response.text(), response.take("i"), response.text()
            hosts[broker] = host
        response.text(), response.take("iih"), response.text()
        leader = response.take("?i")[1] and response.take("hii")[2]
        if leader not in hosts:
            raise ConnectionError("the partition has no leader")
        self.leader, self.epoch, self.offset, self.values = Broker(hosts[leader], self.deadline), None, 0, {}

    def produce(self, value):
        """Returns the offset of the record."""
        is_sent, is_idempotent = False, self.retries == "idempotent" and self.acks == -1
        while True:
            try:
                if not self.leader:
                    self.connect()
                if is_idempotent and not self.producer:
                    _, error, *producer = self.leader.call(INIT_PRODUCER_ID, struct.pack(">hi", -1, 0), self.deadline).take("ihqh")
                    if error:
                        raise ConnectionError(f"no producer ID: error {error}")
                    self.producer, self.sequence = producer, 0
                records = batch(value, self.producer or (-1, -1), self.sequence if self.producer else -1)
                head = struct.pack(">hhi", -1, self.acks, 1500) + TOPIC + struct.pack(">iii", 1, 0, len(records))
                was_sent, is_sent = is_sent, True
                error, offset = self.leader.call(PRODUCE, head + records, self.deadline).take(f"{len(TOPIC) + 8}xhq")
                if not error:
                    self.sequence += 1
                    return offset
                # Other errors, also NOT_LEADER_OR_FOLLOWER, may follow the append.
                is_sent = was_sent or error != NOT_ENOUGH_REPLICAS
                raise ConnectionError(f"error {error}")
            except OSError as error:
                self.leader = None
                if not is_sent:
                    raise NoEffect(error) from error
                if self.retries == "none" or time.monotonic() + 0.2 > self.deadline:
                    self.producer = None
                    raise
                time.sleep(0.1)

    def consume(self, end):
        """Reads the log up to this offset."""
        if end < self.offset:
            self.epoch, self.offset, self.values = None, 0, {}
        while self.offset <= end:
            request = struct.pack(">iiiib", -1, 200, 1, 1 << 20, 0) + TOPIC + struct.pack(">iiqi", 1, 0, self.offset, 1 << 20)
            response = self.leader.call(FETCH, request, self.deadline)
            if error := response.take(f"{len(TOPIC) + 12}xh16x8x")[0]:
                raise ConnectionError(f"fetch: error {error}")
            while len(head := response.read(12)) == 12:
                offset, size = struct.unpack(">qi", head)
                if offset > end or len(data := response.read(size)) < size:
                    break
                # A leader of another epoch may have another log, so it is read again from its start.
                if offset == end and self.epoch not in (None, data[:4]):
                    self.epoch, self.offset, self.values = None, 0, {}
                    break
                self.epoch, self.offset = data[:4] if offset == end else self.epoch, offset + 1
                if value := data[55:-1]:
                    key, number = value.split()
                    self.values.setdefault(key.decode(), []).append(int(number))

    def perform(self, op):
        self.deadline = time.monotonic() + int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000
        if op["f"] != "read":
            self.produce(f"{op['key']} {op['value']}".encode())
            return {"reply": op["f"]}
        self.consume(self.produce(b""))
        values = self.values.get(op["key"], [])
        if op["object"] in ("register", "counter"):
            return {"reply": "read", "value": None if not values else sum(values) if op["object"] == "counter" else values[-1]}
        return {"reply": "read-list", "values": values}


def create(address, replicas):
    assignment = struct.pack(f">ihiii{replicas}ii", -1, -1, 1, 0, replicas, *range(1, replicas + 1), 0)
    deadline = time.monotonic() + 10
    response = Broker(address, deadline).call(CREATE_TOPICS, TOPIC + assignment + struct.pack(">i?", 5000, False), deadline)
    if response.take(f"{len(TOPIC) + 4}xh")[0] not in (0, TOPIC_ALREADY_EXISTS):
        sys.exit(response.text())


def serve(client):
    print('{"type":"ready"}', flush=True)
    for op in map(json.loads, sys.stdin):
        try:
            completion = {"type": "ok", **client.perform(op)}
        except (NoEffect, OSError) as error:
            has_no_effect, client.leader = isinstance(error, NoEffect) or op["f"] == "read", None
            completion = {"type": "fail" if has_no_effect else "info", "reason": str(error)}
        print(json.dumps(completion), flush=True)


if sys.argv[2] == "create":
    create(sys.argv[1], int(sys.argv[3]))
else:
    serve(Client(*sys.argv[1:]))
