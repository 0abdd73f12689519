"""A client program for `[client.lines]`: it reads, writes and compare-and-sets registers in raft-kv or etcd.
Its arguments are HOST:PORT, and for TLS the certificate of the server.

The program first writes `{"type":"ready"}`. Then, for each operation, it reads one line of JSON from its standard input and writes
one line of JSON to its standard output:

    {"object":"register","f":"write","key":"r1","value":7}              {"type":"ok","reply":"write"}
    {"object":"register","f":"read","key":"r1"}                         {"type":"ok","reply":"read","value":7}
    {"object":"register","f":"cas","key":"r1","from":7,"to":8}          {"type":"ok","reply":"swapped"}

`fail` guarantees that the operation has no effect, now or later. If that is not certain, return `info`. Never retry an operation.
"""

import base64
import http.client
import json
import ssl
import sys

# The HTTP statuses of requests that the server rejects without executing them.
REJECTED = (400, 404, 405, 413)


def b64(text):
    return base64.b64encode(str(text).encode()).decode()


class Rejected(Exception):
    pass


class Store:
    def __init__(self, address, certificate=None):
        if certificate:
            self.connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=certificate))
        else:
            self.connection = http.client.HTTPConnection(address)

    def post(self, path, body):
        try:
            # `request` opens the connection if necessary, and sends the request only once.
            self.connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
            answer = self.connection.getresponse()
            text = answer.read().decode()
        except Exception:
            self.connection.close()
            raise
        if answer.status in REJECTED:
            raise Rejected(text.strip())
        if answer.status != 200:
            raise RuntimeError(f"{answer.status} {text.strip()}")
        return json.loads(text)

    def perform(self, op):
        key = b64(op["key"])
        if op["f"] == "read":
            return {"reply": "read", "value": value(self.post("/v3/kv/range", {"key": key}))}
        if op["f"] == "write":
            self.post("/v3/kv/put", {"key": key, "value": b64(op["value"])})
            return {"reply": "write"}
        if op["f"] == "delete":
            self.post("/v3/kv/deleterange", {"key": key})
            return {"reply": "delete"}
        if op["f"] == "cas":
            condition = {"key": key, "target": "VALUE", "result": "EQUAL", "value": b64(op["from"])}
            swap = {"request_put": {"key": key, "value": b64(op["to"])}}
            read = {"request_range": {"key": key}}
            answer = self.post("/v3/kv/txn", {"compare": [condition], "success": [swap], "failure": [read]})
            if answer.get("succeeded"):
                return {"reply": "swapped"}
            return {"reply": "not-swapped", "seen": value(answer["responses"][0]["response_range"])}
        raise Rejected(f"no such operation: {op['f']}")


def value(answer):
    keys = answer.get("kvs")
    return int(base64.b64decode(keys[0]["value"])) if keys else None


store = Store(*sys.argv[1:])
print('{"type":"ready"}', flush=True)
for line in sys.stdin:
    op = json.loads(line)
    try:
        completion = {"type": "ok", **store.perform(op)}
    except (Rejected, ConnectionRefusedError) as error:
        completion = {"type": "fail", "reason": str(error)}
    except Exception as error:
        # A read has no effect, so it is a `fail` even if there was no response.
        completion = {"type": "fail" if op["f"] == "read" else "info", "reason": repr(error)}
    print(json.dumps(completion), flush=True)
