"""Writes an image with the shell of this machine, as the OCI layout `layout/` and as the archive of Docker `image.tar`.

The argument is Python code that may change `upper`, `settings` and `compress`."""
import gzip, hashlib, io, json, os, platform, re, shutil, struct, subprocess, sys, tarfile

def tar(entries):
    """A file is given by its bytes, a link by its target, and a directory by the number of its owner."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in entries.items():
            entry = tarfile.TarInfo(name)
            if isinstance(content, str): entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            if isinstance(content, int): entry.type, entry.uid, content = tarfile.DIRTYPE, content, b""
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()

def compress(content): return gzip.compress(content, 1, mtime=0)

def zstd_frames(content):
    """Frames with one raw block each, between skippable frames (RFC 8878)."""
    parts = [content[at:at + 5000] for at in range(0, len(content), 5000)]
    frames = [struct.pack("<IBI", 0xFD2FB528, 0xA0, len(part)) + (len(part) << 3 | 1).to_bytes(3, "little") + part for part in parts]
    return struct.pack("<II4s", 0x184D2A50, 4, b"skip").join([b"", *frames, b""])

def digest(content): return "sha256:" + hashlib.sha256(content).hexdigest()

def blob(content):
    open("layout/blobs/" + digest(content).replace(":", "/"), "wb").write(content)
    return {"digest": digest(content)}

programs = {f"bin/{name}": shutil.which(name) for name in ["sh", "sleep", "id"]}
libraries = re.findall(r"(/\S+) \(", subprocess.check_output(["ldd", *programs.values()], text=True))
base = {name: open(path, "rb").read() for name, path in [*programs.items(), *((path[1:], path) for path in libraries)]}
base |= {"etc/passwd": b"server:x:77:78::/home/server:/bin/sh\n", "deleted": b""}
start = b"""echo "started as $(id -u):$(id -g) in $PWD with $COLOUR $SHAPE, $* and" /del*; echo unsynced > /volume/file; exec sleep 999"""
upper = {".wh.deleted": b"", "start": start}
settings = {"User": "server", "Env": ["COLOUR=red", "SHAPE=round"], "Entrypoint": ["sh", "/start"], "Cmd": ["usual"],
            "WorkingDir": "/work", "Volumes": {"/volume": {}}}
exec(sys.argv[1])
layers = [tar(base), tar(upper)]
config = json.dumps({
    "os": "linux", "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
    "rootfs": {"diff_ids": list(map(digest, layers))},
    "config": settings,
}).encode()

os.makedirs("layout/blobs/sha256", exist_ok=True)
manifest = {"config": blob(config), "layers": [blob(compress(layer)) for layer in layers]}
json.dump({"manifests": [blob(json.dumps(manifest).encode())]}, open("layout/index.json", "w"))
listing = json.dumps([{"Config": "config.json", "Layers": ["0.tar", "1.tar"]}]).encode()
open("image.tar", "wb").write(tar({"manifest.json": listing, "config.json": config, "0.tar": layers[0], "1.tar": layers[1]}))
print(digest(config), manifest["layers"][1]["digest"].replace(":", "/"))
