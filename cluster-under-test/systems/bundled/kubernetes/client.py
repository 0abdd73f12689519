"""A client of the Kubernetes API for `[client.lines]`. Each register is a ConfigMap. Nothing is retried.

    client.py ADDRESS                 performs operations at the API server of this node
    client.py ADDRESS create-lease    waits until the Lease of the schedulers exists
"""

import http.client
import json
import os
import ssl
import sys
import time

MAPS = "/api/v1/namespaces/default/configmaps/"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
# Each API server signs its own certificate.
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
timeout_s = int(os.environ.get("HARNESS_TIMEOUT_MS", 10000)) / 1000
connection = http.client.HTTPSConnection(sys.argv[1], 6443, context=context, timeout=timeout_s)


def request(method, path, body, statuses):
    """Returns the status, which must be one of `statuses`, and the object."""
    kind = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
    try:
        connection.request(method, path, body and json.dumps(body), {"authorization": "Bearer harness", "content-type": kind})
        response = connection.getresponse()
        text = response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        raise error if isinstance(error, OSError) else OSError(repr(error))
    if response.status not in statuses:
        raise OSError(f"{response.status} {text[:200]}")
    return response.status, json.loads(text)


def perform(op):
    path = MAPS + op["key"]
    if op["f"] == "write":
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": op["key"]}, "data": {"value": str(op["value"])}}
        request("PATCH", path + "?fieldManager=harness&force=true", body, (200, 201))
        return {"type": "ok", "reply": "write"}
    try:
        # Without a resourceVersion, the API promises the most recent state.
        status, found = request("GET", path, None, (200, 404))
    except OSError as error:
        return {"type": "fail", "reason": str(error)}
    value = int(found["data"]["value"]) if status == 200 else None
    if op["f"] == "read":
        return {"type": "ok", "reply": "read", "value": value}
    if value != op["from"]:
        return {"type": "ok", "reply": "not-swapped", "seen": value}
    if request("PUT", path, {**found, "data": {"value": str(op["to"])}}, (200, 409))[0] == 409:
        return {"type": "fail", "reason": "the resourceVersion has changed"}
    return {"type": "ok", "reply": "swapped"}


def create_lease():
    while True:
        try:
            return request("POST", LEASES, {"metadata": {"name": "kube-scheduler"}}, (201, 409))
        except OSError:
            time.sleep(0.5)


def serve():
    print('{"type":"ready"}', flush=True)
    for op in map(json.loads, sys.stdin):
        try:
            completion = perform(op)
        except OSError as error:
            completion = {"type": "fail" if isinstance(error, ConnectionRefusedError) else "info", "reason": str(error)}
        print(json.dumps(completion), flush=True)


if sys.argv[2:]:
    create_lease()
else:
    serve()
