"""A dispenser of tickets, with its own workload and checker. The promise: no ticket is given out twice.
With `bug`, a node stores only every hundredth of its tickets, and so repeats some after a restart."""
import contextlib, json, os, socket, sys

def say(**fields): print(json.dumps(fields), flush=True)

def serve(address, node, variant):
    count = int(os.readlink("count")) if os.path.islink("count") else 0
    if os.path.islink("new"): os.remove("new")  # a kill between symlink and rename has left it
    server = socket.create_server((address, 8080))
    while True:
        with server.accept()[0] as connection, contextlib.suppress(ConnectionError):
            if connection.recv(9) == b"take":
                count += 1
                if variant != "bug" or count % 100 == 0: os.symlink(str(count), "new"); os.rename("new", "count")
            connection.sendall(json.dumps({"node": node, "number": count, "half": count / 2, "even": count % 2 == 0}).encode())

def client(address):
    say(type="ready")
    for op in map(json.loads, sys.stdin):
        try:
            with socket.create_connection((address, 8080)) as connection:
                connection.sendall(op["f"].encode())
                say(type="ok", value=json.loads(connection.recv(999)))
        except (OSError, ValueError) as error: say(type="info" if op["writes"] else "fail", reason=repr(error))

def generate():
    say(f="read", writes=False, final=True)
    while True: say(f="take", value={"seed": int(os.environ["HARNESS_SEED"])}, writes=True)

def check():
    first = {}
    for op in map(json.loads, sys.stdin):
        if op["f"] == "take" and op["type"] == "ok":
            ticket = op["result"]
            assert ticket["half"] == ticket["number"] / 2 and ticket["even"] is (ticket["number"] % 2 == 0)
            if (earlier := first.setdefault((ticket["node"], ticket["number"]), op["id"])) != op["id"]:
                say(type="violation", kind="ticket given twice", text=f"number {ticket['number']}", operations=[earlier, op["id"]])
    say(type="checked", what="tickets", count=len(first))

globals()[sys.argv[1]](*sys.argv[2:])
