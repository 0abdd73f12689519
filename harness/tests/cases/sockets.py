"""Uses sockets in the ways that the relay must handle, and then becomes a node of raft-kv.

Arguments: udp|tcp, the address of this node, the members, and the command of the node.
"""
import errno, os, socket, sys

mode, address, members, command = sys.argv[1], sys.argv[2], sys.argv[3], sys.argv[4:]

# Each node has its own localhost, and may use the same port at its address.
servers = [socket.create_server(at) for at in [("127.0.0.1", 47001), (address, 47001), ("0.0.0.0", 47002)]]
assert [server.getsockname()[0] for server in servers] == ["127.0.0.1", address, "0.0.0.0"]
for server, to in zip(servers, [("127.0.0.1", 47001), (address, 47001), ("127.0.0.1", 47002)]):
    with socket.create_connection(to) as client:
        client.sendall(b"request")
        client.shutdown(socket.SHUT_WR)
        with server.accept()[0] as served:
            served.sendall(served.makefile("rb").read().upper())
        assert client.makefile("rb").read() == b"REQUEST"
    server.set_inheritable(True)
assert " 00000000:%04X " % 47002 not in open("/proc/net/tcp").read(), "it listens on all addresses"

with socket.socket() as probe:
    probe.bind((address, 0))
    free = probe.getsockname()
socket.socket().bind(free)
assert socket.socket().connect_ex((address, 47003)) == errno.ECONNREFUSED

if mode == "udp":
    for member in members.split(","):
        socket.socket(type=socket.SOCK_DGRAM).sendmsg([b"gossip"], [], 0, (member.split("=")[1].split(":")[0], 47004))

# A daemon leaves its parent and its session, and clears its environment.
if os.fork() == 0:
    os.setsid()
    os.execvpe(command[0], command, {"PATH": os.environ["PATH"]})
