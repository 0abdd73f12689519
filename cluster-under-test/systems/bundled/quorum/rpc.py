"""Calls between nodes: one line of JSON for a request, and one for its response.

A call is never repeated. If it raises `OSError`, the other node may have executed it, or may execute it later.
"""

import collections
import json
import os
import queue
import socket
import socketserver
import sys
import threading
import traceback

PORT = 7000


def log(text):
    """Writes a line with one system call, so that the lines of several threads and processes do not mix."""
    os.write(sys.stderr.fileno(), f"{text}\n".encode())


def spawn(function, *arguments):
    """Runs the function in a thread. An exception in it aborts the node, which the harness reports as a crash."""

    def run():
        try:
            function(*arguments)
        except Exception:
            abort()

    threading.Thread(target=run, daemon=True).start()


def abort():
    log(traceback.format_exc())
    os.abort()


def listen(port, converse):
    """Calls `converse(reader, writer)` for each connection to the port, each in its own thread."""

    class Handler(socketserver.StreamRequestHandler):
        disable_nagle_algorithm = True

        def handle(self):
            try:
                converse(self.rfile, self.wfile)
            except OSError:
                pass  # The other side has closed the connection.
            except Exception:
                abort()

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True
        request_queue_size = 128

    spawn(Server(("", port), Handler).serve_forever)


def receive(reader):
    line = reader.readline()
    if not line.endswith(b"\n"):
        raise ConnectionError("the connection was closed")
    return json.loads(line)


def serve(*functions):
    """Lets other nodes call these functions by their names."""
    by_name = {function.__name__: function for function in functions}

    def converse(reader, writer):
        while True:
            name, *arguments = receive(reader)
            writer.write(json.dumps(by_name[name](*arguments)).encode() + b"\n")

    listen(PORT, converse)


idle_connections = collections.defaultdict(list)


def call(address, timeout, *request):
    """Calls a function on one node. `request` is its name and its arguments, and `timeout` is in seconds."""
    idle = idle_connections[address]
    try:
        connection = idle.pop()
    except IndexError:
        connection = socket.create_connection((address, PORT), timeout)
    try:
        connection.settimeout(timeout)
        connection.sendall(json.dumps(request).encode() + b"\n")
        with connection.makefile("rb") as reader:
            response = receive(reader)
    except OSError:
        # If the node has restarted, the other connections are broken too.
        idle.clear()
        connection.close()
        raise
    idle.append(connection)
    return response


def gather(addresses, timeout, *request, enough=None):
    """Calls a function on several nodes at once, and returns the responses other than `None` by address.

    Returns as soon as there are `enough` responses. The other calls then continue in the background.
    """
    results = queue.SimpleQueue()

    def ask(address):
        try:
            results.put((address, call(address, timeout, *request)))
        except OSError:
            results.put((address, None))

    for address in addresses:
        spawn(ask, address)
    responses = {}
    for _ in addresses:
        address, response = results.get()
        if response is not None:
            responses[address] = response
        if len(responses) == enough:
            break
    return responses
