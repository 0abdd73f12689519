"""Passes each operation to node.py, and its completion to the harness. Usage: client.py ADDRESS PORT"""

import os
import socket
import sys

TIMEOUT_S = int(os.environ["HARNESS_TIMEOUT_MS"]) / 1000

node = None
print('{"type":"ready"}', flush=True)
for line in sys.stdin:
    try:
        node = node or socket.create_connection((sys.argv[1].encode(), sys.argv[2]), TIMEOUT_S).makefile("rw")
        node.write(line)
        node.flush()
        completion = node.readline()
        if not completion:
            raise ConnectionError("the node closed the connection")
    except OSError as error:
        completion = '{"type":"%s","reason":"%s"}\n' % ("info" if node else "fail", error)
        node = None
    print(completion, end="", flush=True)
