"""A store on one node that keeps its writes in a journal. The file `build` names its bugs, and stands for its source code."""
import os, signal, socket, sys, time
address, data, sync, build = sys.argv[1:]
bugs = open(build).read().split()
if "does-not-boot" in bugs or "one-bad-boot" in bugs and "0001/nodes/" in data: sys.exit("unknown option")
if "draws-an-id" in bugs: os.urandom(16)
journal, directory = open(data + "/journal", "a+"), os.open(data, os.O_RDONLY)
is_unlucky = os.urandom(1)[0] < 64  # one start in four
crash_at = time.monotonic() + (2 if "crash-at-a-loss" in bugs and journal.tell() else 1e9)
if "loss-at-restart" in bugs or "rare-loss" in bugs and is_unlucky: journal.truncate(0)
if "writes-pid-file" in bugs:
    with open(data + "/pid", "w") as pid: os.fsync(pid)
if "rewrites-in-place" in bugs:  # a crash in the middle loses everything
    text = open(journal.name).read(); journal.truncate(0); os.fsync(journal); journal.write(text); journal.flush()
journal.seek(0)
lines = [line for line in journal if line.endswith("\n")]
if journal.tell() > (length := sum(map(len, lines))): journal.truncate(length)  # the next write must not continue a torn line
values = dict(line.split() for line in lines)

listener, awake_at = socket.create_server((address, 8080), backlog=128), time.monotonic()
listener.settimeout(0.3)
while True:
    if "loss-at-pause" in bugs and time.monotonic() - awake_at > 1: values.clear(); journal.truncate(0)
    awake_at = time.monotonic()
    if awake_at > crash_at: raise KeyError("a new bug")
    try:
        with listener.accept()[0] as client, client.makefile("rb") as stream:
            method, key, _ = stream.readline().decode().split()
            headers = dict(line.lower().split(b":", 1) for line in iter(lambda: stream.readline().strip(), b""))
            if method == "PUT":
                size = int(headers.get(b"content-length", 1))
                if len(body := stream.read(size)) < size: continue  # the client gave up
                values[key] = body.decode()
                journal.write(f"{key} {values[key]}\n"); journal.flush()
                if sync == "on": os.fsync(journal); os.fsync(directory)
            status, text = 200 if key in values else 404, values.get(key, "") if method == "GET" else ""
            client.sendall(f"HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())
    except (OSError, ValueError): pass
