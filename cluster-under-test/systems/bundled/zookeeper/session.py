"""A session with one ZooKeeper server, in which each request is sent at most once. kazoo encodes and decodes the messages.

`KazooClient` is not suitable. It pings in the background, so the session of a silent leader would never expire. It also queues
requests while it reconnects, so a caller could not tell whether a request was sent.
"""

import select
import socket
import time

from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError, RolledBackError, SessionExpiredError
from kazoo.protocol import serialization as wire

# The server has not executed the request.
REJECTIONS = (NoNodeError, NodeExistsError, BadVersionError, SessionExpiredError)
NOTIFICATION_XID = -1
NEW_SESSION = (0, bytes(16))


class Unsent(Exception):
    """The request was not sent."""


class Lost(Exception):
    """The request may have taken effect, or may still take effect."""


class MultiRead(wire.Transaction):
    """Several `GetData` at one moment, which kazoo lacks. The result for a missing znode is `None`."""

    type = 22

    @classmethod
    def deserialize(cls, frame, offset):
        znodes = []
        while True:
            header, offset = wire.MultiHeader.deserialize(frame, offset)
            if header.done:
                return znodes
            if header.type == wire.GetData.type:
                znodes.append(wire.GetData.deserialize(frame, offset))
                offset = wire.read_buffer(frame, offset)[1] + wire.stat_struct.size
            elif header.err == NoNodeError.code:
                znodes.append(None)
                offset += wire.int_struct.size
            else:
                raise Lost(f"error {header.err}")


class Session:
    """Connects on demand. After a timeout, it keeps the connection and later skips the late response, as real clients do."""

    def __init__(self, server, timeout_ms, is_resumable):
        self.server = server
        self.timeout_ms = timeout_ms
        self.is_resumable = is_resumable
        self.credentials = NEW_SESSION
        self.socket = None
        self.received = bytearray()
        self.xid = 0
        # The end of the current operation, in the time of `time.monotonic`.
        self.deadline = 0

    def ask(self, request):
        """Returns the result of the request, or raises `Unsent`, `Lost` or one of `REJECTIONS`."""
        if not self._is_connected():
            self._connect()
        self.xid += 1
        try:
            self._send(wire.int_int_struct.pack(self.xid, request.type) + request.serialize())
        except OSError as error:
            self._disconnect()
            raise Lost(error) from error
        result = request.deserialize(self._response(self.xid, "timeout"), 0)
        if request.type == wire.Transaction.type:
            # The steps before the one that has failed report a rollback.
            for step in result:
                if isinstance(step, Exception) and not isinstance(step, RolledBackError):
                    raise self._error(step.code)
        return result

    def wait_for_notification(self, timeout_reason):
        """Waits until a watched znode changes."""
        self._response(NOTIFICATION_XID, timeout_reason)

    def abandon(self):
        """Lets the session expire on the server. The next request opens a new one."""
        self._disconnect()
        self.credentials = NEW_SESSION

    def _connect(self):
        self._disconnect()
        try:
            self.socket = socket.create_connection(self.server, self._seconds_left())
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # With the last transaction ID 0, even a server that has lost data accepts the client, so the history shows the loss.
            self._send(wire.Connect(0, 0, self.timeout_ms, *self.credentials, read_only=False).serialize())
            granted, _ = wire.Connect.deserialize(self._frame(), 0)
        except OSError as error:
            self._disconnect()
            raise Unsent(f"cannot open a session: {error}") from error
        if granted.time_out <= 0:
            was_new = self.credentials == NEW_SESSION
            self.abandon()
            raise Unsent("cannot open a session: the server has rejected it") if was_new else SessionExpiredError()
        if self.is_resumable:
            self.credentials = (granted.session_id, granted.passwd)

    def _disconnect(self):
        if self.socket:
            self.socket.close()
        self.socket = None
        self.received.clear()

    def _is_connected(self):
        """Detects a closed connection before a request is sent on it, whose outcome would be unknown."""
        try:
            while self.socket and select.select([self.socket], [], [], 0)[0]:
                self._receive()
        except OSError:
            self._disconnect()
        return self.socket is not None

    def _response(self, xid, timeout_reason):
        while True:
            try:
                frame = self._frame()
            except socket.timeout as error:
                raise Lost(timeout_reason) from error
            except OSError as error:
                self._disconnect()
                raise Lost(error) from error
            header, offset = wire.ReplyHeader.deserialize(frame, 0)
            if header.xid != xid:
                continue
            if header.err:
                raise self._error(header.err)
            return frame[offset:]

    def _error(self, code):
        if code == SessionExpiredError.code:
            self.abandon()
        for rejection in REJECTIONS:
            if code == rejection.code:
                return rejection()
        self._disconnect()
        return Lost(f"error {code}")

    def _send(self, frame):
        self.socket.settimeout(self._seconds_left())
        self.socket.sendall(wire.write_buffer(frame))

    def _frame(self):
        """Returns the next message. After a timeout, the next call continues with the bytes that have arrived."""
        while True:
            if len(self.received) >= wire.int_struct.size:
                frame, end = wire.read_buffer(self.received, 0)
                if end <= len(self.received):
                    del self.received[:end]
                    return bytes(frame)
            self._receive()

    def _receive(self):
        self.socket.settimeout(self._seconds_left())
        data = self.socket.recv(1 << 16)
        if not data:
            raise ConnectionError("the server has closed the connection")
        self.received += data

    def _seconds_left(self):
        left = self.deadline - time.monotonic()
        if left <= 0:
            raise socket.timeout("timeout")
        return left
