"""The server side of Redis's protocol, so that `[client.redis]` and `redis-cli` can use the teaching systems."""

import rpc

PORT = 6379


def refused(reason):
    """The reply to a command that has no effect, now or later."""
    return f"-CLUSTERDOWN {reason}\r\n"


def uncertain(reason):
    """The reply to a command that may have an effect."""
    return f"-ERR {reason}\r\n"


def written(command):
    """The reply to a successful update."""
    return "+OK\r\n" if command == "SET" else ":1\r\n"


def value(content):
    """The reply to a read: `None`, a string or a list of strings."""
    if content is None:
        return "$-1\r\n"
    if isinstance(content, list):
        return f"*{len(content)}\r\n" + "".join(map(value, content))
    return f"${len(content.encode())}\r\n{content}\r\n"


def serve(execute):
    """Answers the commands for registers and sets with `execute(command, key[, value])`."""
    lengths = {"GET": 2, "SET": 3, "SMEMBERS": 2, "SADD": 3}

    def converse(reader, writer):
        def line():
            text = reader.readline().decode(errors="replace")
            if not text.endswith("\r\n"):
                raise ConnectionError("the connection was closed")
            return text[:-2]

        while (count := line()[1:]).isdecimal():
            # Each word follows a line with its length. Keys and values cannot contain line breaks.
            words = [line() for _ in range(2 * int(count))][1::2]
            if words and lengths.get(words[0].upper()) == len(words):
                reply = execute(words[0].upper(), *words[1:])
            else:
                reply = refused("the commands are GET, SET, SMEMBERS and SADD; use the workload register or set")
            writer.write(reply.encode())

    rpc.listen(PORT, converse)
