"""A client of NATS JetStream for registers, counters, lists and sets. Usage: client.py ADDRESS PORT NODES

An object is the last message of a subject. Except for a write, each operation gets this message, and publishes the new
value on the condition that the subject has no newer message. A read publishes the same value again, because a deposed
leader may have answered the get.
"""

import binascii
import json
import os
import socket
import sys
import time

NO_MESSAGE = 10037
WRONG_LAST_SEQUENCE = (10071, 10164)
REPLICAS_MAX = 5
TIMEOUT_S = int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000
# This file exists after the boot. If clients created the stream again later, they would hide that it was lost.
CREATED = "stream-created"


class Rejected(Exception):
    """The operation has no effect."""


class Connection:
    def __init__(self, address):
        self.socket = socket.create_connection(address, TIMEOUT_S)
        self.stream = self.socket.makefile("rwb")
        self.deadline = None
        self.inbox = "_INBOX." + os.urandom(8).hex()
        self.requests = 0
        # For the reply subject of each rejected update: the operation, its reply on success, and its completion.
        self.rejected = {}
        self.send('CONNECT {"verbose":false,"headers":true,"no_responders":true}', f"SUB {self.inbox}.* 1")

    def send(self, *lines):
        self.stream.write("".join(line + "\r\n" for line in lines).encode())
        self.stream.flush()

    def read_line(self):
        self.socket.settimeout(max(self.deadline - time.monotonic(), 0.001))
        return self.stream.readline().decode()

    def receive(self):
        """Returns the subject and the body of the next message."""
        while line := self.read_line():
            verb, *fields = line.split()
            if verb == "PING":
                self.send("PONG")
            elif verb == "-ERR":
                raise ConnectionError(line.strip())
            elif verb in ("MSG", "HMSG"):
                message = self.stream.read(int(fields[-1]) + 2)
                if message.startswith(b"NATS/1.0 503"):
                    return fields[0], {"error": {"description": "no responders"}}
                return fields[0], json.loads(message[int(fields[-2]) if verb == "HMSG" else 0 :])
        raise ConnectionError("the server closed the connection")

    def request(self, subject, body, header=""):
        """Returns the first response, as NATS's own clients do. Reports further responses to rejected updates."""
        self.requests += 1
        self.reply_to = f"{self.inbox}.{self.requests}"
        head, body = f"NATS/1.0\r\n{header}\r\n" if header else "", json.dumps(body)
        self.send(f"HPUB {subject} {self.reply_to} {len(head)} {len(head + body)}", head + body)
        while True:
            to, response = self.receive()
            if to == self.reply_to:
                return response
            if to in self.rejected:
                op, reply, first = self.rejected[to]
                output({"type": "second-response", "op": op, "first": first, "second": completion(response, reply)})

    def publish(self, op, value, reply, header=""):
        first = completion(self.request("kv." + op["key"], value, header), reply)
        # A second response does harm only if the caller believes that its update had no effect.
        if first["type"] == "fail" and op["f"] != "read":
            self.rejected[self.reply_to] = op, reply, first
        return first

    def get(self, key):
        """Returns the value of the key and the sequence number of its message."""
        response = self.request("$JS.API.STREAM.MSG.GET.KV", {"last_by_subj": "kv." + key})
        if "error" not in response:
            return json.loads(binascii.a2b_base64(response["message"]["data"])), response["message"]["seq"]
        if response["error"].get("err_code") == NO_MESSAGE:
            return None, 0
        raise Rejected(response["error"]["description"])

    def create_stream(self, replicas):
        stream = {"name": "KV", "subjects": ["kv.>"], "max_msgs_per_subject": 1, "num_replicas": replicas}
        response = self.request("$JS.API.STREAM.CREATE.KV", stream)
        if "error" in response:
            raise Rejected(response["error"]["description"])
        open(CREATED, "w").close()


def completion(response, reply):
    """Translates the response to a publish."""
    error = response.get("error")
    if not error:
        return {"type": "ok", **reply}
    rejected = error.get("err_code") in WRONG_LAST_SEQUENCE or error["description"] == "no responders"
    return {"type": "fail" if rejected else "info", "reason": error["description"]}


def perform(connection, kind, op):
    if op["f"] == "write":
        return connection.publish(op, op["value"], {"reply": "write"})
    value, sequence = connection.get(op["key"])
    is_number = kind in ("register", "counter")
    if op["f"] == "read":
        reply = {"reply": "read", "value": value} if is_number else {"reply": "read-list", "values": value or []}
    elif op["f"] == "cas":
        if value != op["from"]:
            raise Rejected("the register has another value")
        value, reply = op["to"], {"reply": "swapped"}
    else:
        value = (value or 0) + op["value"] if is_number else (value or []) + [op["value"]]
        reply = {"reply": op["f"]}
    return connection.publish(op, value, reply, f"Nats-Expected-Last-Subject-Sequence: {sequence}\r\n")


def output(message):
    print(json.dumps(message), flush=True)


def main():
    connection = None
    output({"type": "ready"})
    for line in sys.stdin:
        op = json.loads(line)
        deadline = time.monotonic() + TIMEOUT_S
        try:
            connection = connection or Connection((sys.argv[1].encode(), sys.argv[2]))
            connection.deadline = deadline
            if not os.path.exists(CREATED):
                connection.create_stream(min(int(sys.argv[3]), REPLICAS_MAX))
            output(perform(connection, op.pop("object"), op))
        except Rejected as error:
            output({"type": "fail", "reason": str(error)})
        except (OSError, ValueError) as error:
            output({"type": "info" if connection and op["f"] != "read" else "fail", "reason": str(error)})
            connection = None


main()
