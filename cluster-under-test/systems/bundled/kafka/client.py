"""A client of one partition of Kafka for `[client.lines]`. It sends single requests with kafka-python,
because its `KafkaProducer` would hide whether a failed record has been sent, and to which broker.

    client.py ADDRESS 1|all none|plain|idempotent    performs operations at the leader that this node knows
    client.py ADDRESS create REPLICAS                creates the topic on the first brokers

Each update is a record. Consumers may lag behind, so a read first appends an empty record, and consumes the log up to it.
A lost, duplicated or reordered record then changes the result of the read.
"""

import json
import os
import socket
import sys
import time

from kafka import errors
from kafka.protocol.admin import CreateTopicsRequest
from kafka.protocol.consumer import FetchRequest
from kafka.protocol.metadata import MetadataRequest
from kafka.protocol.parser import KafkaProtocol
from kafka.protocol.producer import InitProducerIdRequest, ProduceRequest
from kafka.record import MemoryRecords, MemoryRecordsBuilder

TOPIC = "records"
BYTES_MAX = 1 << 20


class NoEffect(Exception):
    """The operation has not changed anything, and never will."""


class Broker:
    def __init__(self, address, deadline):
        self.socket = socket.create_connection((address, 9092), max(deadline - time.monotonic(), 0.001))
        self.protocol = KafkaProtocol()

    def call(self, request, deadline):
        self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
        self.protocol.send_request(request)
        self.socket.sendall(self.protocol.send_bytes())
        while data := self.socket.recv(BYTES_MAX):
            for _, response in self.protocol.receive_bytes(data):
                return response
        raise ConnectionError("the broker has closed the connection")


class Client:
    def __init__(self, address, acks, retries):
        self.address, self.acks, self.retries = address, 1 if acks == "1" else -1, retries
        self.leader, self.producer, self.sequence, self.deadline = None, None, 0, 0

    def connect(self):
        request = MetadataRequest[4](topics=[MetadataRequest.MetadataRequestTopic(name=TOPIC)], allow_auto_topic_creation=False)
        response = Broker(self.address, self.deadline).call(request, self.deadline)
        hosts = {broker.node_id: broker.host for broker in response.brokers}
        leader = next((partition.leader_id for partition in response.topics[0].partitions), None)
        if leader not in hosts:
            raise ConnectionError("the partition has no leader")
        self.leader, self.epoch, self.offset, self.values = Broker(hosts[leader], self.deadline), None, 0, {}

    def produce_request(self, value):
        records = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=BYTES_MAX)
        if self.producer:
            records.set_producer_state(self.producer.producer_id, self.producer.producer_epoch, self.sequence, False)
        records.append(timestamp=None, key=None, value=value)
        records.close()
        partition = ProduceRequest.TopicProduceData.PartitionProduceData(index=0, records=bytes(records.buffer()))
        topic = ProduceRequest.TopicProduceData(name=TOPIC, partition_data=[partition])
        return ProduceRequest[3](transactional_id=None, acks=self.acks, timeout_ms=1500, topic_data=[topic])

    def produce(self, value):
        """Returns the offset of the record."""
        is_sent, is_idempotent = False, self.retries == "idempotent" and self.acks == -1
        while True:
            try:
                if not self.leader:
                    self.connect()
                if is_idempotent and not self.producer:
                    producer = self.leader.call(InitProducerIdRequest[0](transactional_id=None), self.deadline)
                    if error := producer.error_code:
                        raise ConnectionError(f"no producer ID: error {error}")
                    self.producer, self.sequence = producer, 0
                was_sent, is_sent = is_sent, True
                result = self.leader.call(self.produce_request(value), self.deadline).responses[0].partition_responses[0]
                if not (error := result.error_code):
                    self.sequence += 1
                    return result.base_offset
                # Other errors, also NOT_LEADER_OR_FOLLOWER, may follow the append.
                is_sent = was_sent or error != errors.NotEnoughReplicasError.errno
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
            partition = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=self.offset, partition_max_bytes=BYTES_MAX)
            request = FetchRequest[4](max_wait_ms=200, min_bytes=1, topics=[FetchRequest.FetchTopic(topic=TOPIC, partitions=[partition])])
            result = self.leader.call(request, self.deadline).responses[0].partitions[0]
            if error := result.error_code:
                raise ConnectionError(f"fetch: error {error}")
            for batch in MemoryRecords(result.records):
                (record,) = batch
                offset = record.offset
                if offset > end:
                    break
                # A leader of another epoch may have another log, so it is read again from its start.
                if offset == end and self.epoch not in (None, batch.leader_epoch):
                    self.epoch, self.offset, self.values = None, 0, {}
                    break
                self.epoch, self.offset = batch.leader_epoch if offset == end else self.epoch, offset + 1
                if value := record.value:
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
    Topic = CreateTopicsRequest.CreatableTopic
    assignment = Topic.CreatableReplicaAssignment(partition_index=0, broker_ids=list(range(1, replicas + 1)))
    topic = Topic(name=TOPIC, num_partitions=-1, replication_factor=-1, assignments=[assignment])
    deadline = time.monotonic() + 10
    (result,) = Broker(address, deadline).call(CreateTopicsRequest[2](topics=[topic], timeout_ms=5000), deadline).topics
    if result.error_code not in (0, errors.TopicAlreadyExistsError.errno):
        sys.exit(result.error_message)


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
