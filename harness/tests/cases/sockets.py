"""Uses sockets in the ways that the relay must handle, and then becomes a node of raft-kv.

Arguments: the mode (see sockets.toml), the address of this node, the members, and the command of the node.
"""
import errno, os, select, socket, sys, threading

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

# A refused socket can be tried again, and an earlier server at localhost leaves no trace.
socket.create_server(("127.0.0.1", 47005)).close()
again = socket.socket()
assert again.connect_ex(("127.0.0.1", 47005)) == errno.ECONNREFUSED
with socket.create_server(("0.0.0.0", 47005)):
    again.connect(("127.0.0.1", 47005))

# A socket outlives the thread that created it, and a closed one leaves the epoll set.
thread = threading.Thread(target=lambda: servers.append(socket.socket()))
thread.start()
thread.join()
events = select.epoll()
for _ in range(70):
    socket.socket().close()
with socket.socket() as unreachable:
    events.register(unreachable)
    assert unreachable.connect_ex(("192.0.2.1", 47003)) == errno.ENETUNREACH
assert not events.poll(0)
servers[-1].bind((address, 0))

peers = [member.split("=")[1].split(":")[0] for member in members.split(",")]
if mode in ("connected-udp", "unix"):
    receiver = socket.socket(socket.AF_UNIX if mode == "unix" else socket.AF_INET, socket.SOCK_DGRAM)
    receiver.bind("\0" + address if mode == "unix" else (address, 47004))
    receiver.set_inheritable(True)
for peer in peers:
    # Without a receiver, this only finds the own address.
    socket.socket(type=socket.SOCK_DGRAM).connect((peer, 47004))
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).connect_ex("\0" + peer)
    if mode == "udp":
        socket.socket(type=socket.SOCK_DGRAM).sendmsg([b"gossip"], [], 0, (peer, 47004))

# A daemon leaves its parent and its session, and clears its environment.
if os.fork() == 0:
    os.setsid()
    os.execvpe(command[0], command, {"PATH": os.environ["PATH"]})
