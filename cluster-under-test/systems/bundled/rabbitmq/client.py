"""A client for quorum queues of RabbitMQ: client.py ADDRESS MEMBERS

An enqueue succeeds when the broker confirms the message. A dequeue acknowledges its message only after the
completion was written, so the broker delivers the message again if this program is killed before that. The harness
discards a late completion, so a slow dequeue returns its message to the queue, which at worst causes a duplicate.
"""

import json
import os
import re
import socket
import sys
import time

import pika

PORT = 5672
ADDRESS = sys.argv[1]
MEMBERS = re.findall(r"@(\S+)", sys.argv[2])
SLOW_S = int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000 / 2
ERRORS = (pika.exceptions.AMQPError, pika.adapters.utils.connection_workflow.AMQPConnectorException, OSError)


class Client:
    def __init__(self):
        self.connection = None
        self.channels = {}

    def channel(self, queue):
        """Returns the channel for a queue, and creates the queue if it does not exist."""
        if not (self.connection and self.connection.is_open):
            self.channels = {}
            self.connection = pika.BlockingConnection(pika.ConnectionParameters(ADDRESS, PORT, heartbeat=10))
        if not (queue in self.channels and self.channels[queue].is_open):
            channel = self.connection.channel()
            try:
                channel.queue_declare(queue, passive=True)
            except pika.exceptions.ChannelClosedByBroker:
                channel = self.create(queue)
            channel.confirm_delivery()
            self.channels[queue] = channel
        return self.channels[queue]

    def create(self, queue):
        # A queue gets replicas only on nodes that have joined the cluster. A node listens after it has joined.
        for member in MEMBERS:
            socket.create_connection((member, PORT), timeout=1).close()
        # By default, the broker drops a message after 20 deliveries without an acknowledgement.
        arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": len(MEMBERS), "x-delivery-limit": -1}
        channel = self.connection.channel()
        channel.queue_declare(queue, durable=True, arguments=arguments)
        return channel

    def perform(self, op):
        # The probes of the boot create the queue of the workload, so that its leader is known before the first fault.
        queue = "work" if op["key"].startswith("boot-") else op["key"]
        outcome = "fail"
        began = time.monotonic()
        try:
            channel = self.channel(queue)
            if op["f"] == "enqueue":
                outcome = "info"
                channel.basic_publish("", queue, str(op["value"]), pika.BasicProperties(delivery_mode=2), mandatory=True)
                return write(type="ok", reply="enqueue")
            delivery, _, body = channel.basic_get(queue)
        except ERRORS as error:
            return write(type=outcome, reason=repr(error))
        write(type="ok", reply="dequeue", value=int(body) if delivery else None)
        if delivery:
            try:
                if time.monotonic() - began < SLOW_S:
                    channel.basic_ack(delivery.delivery_tag)
                else:
                    channel.basic_nack(delivery.delivery_tag, requeue=True)
            except ERRORS as error:
                print(f"{int(body)} was not acknowledged: {error!r}", file=sys.stderr)


def write(**completion):
    print(json.dumps(completion), flush=True)


client = Client()
write(type="ready")
for line in sys.stdin:
    client.perform(json.loads(line))
