"""Writes an image with the shell of this machine, as the OCI layout `layout/` and as the archive of Docker `image.tar`."""
import gzip, hashlib, io, json, os, platform, re, shutil, subprocess, tarfile

def tar(entries):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in entries.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()

def digest(content): return "sha256:" + hashlib.sha256(content).hexdigest()

def blob(content):
    open("layout/blobs/" + digest(content).replace(":", "/"), "wb").write(content)
    return {"digest": digest(content)}

programs = {f"bin/{name}": shutil.which(name) for name in ["sh", "sleep", "id"]}
libraries = re.findall(r"(/\S+) \(", subprocess.check_output(["ldd", *programs.values()], text=True))
base = {name: open(path, "rb").read() for name, path in [*programs.items(), *((path[1:], path) for path in libraries)]}
base |= {"etc/passwd": b"server:x:77:78::/home/server:/bin/sh\n", "deleted": b""}
start = b"""echo "started as $(id -u):$(id -g) in $PWD with $COLOUR $SHAPE, $* and" /del*; echo unsynced > /volume/file; exec sleep 999"""
layers = [tar(base), tar({".wh.deleted": b"", "start": start})]
config = json.dumps({
    "os": "linux", "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
    "rootfs": {"diff_ids": list(map(digest, layers))},
    "config": {"User": "server", "Env": ["COLOUR=red", "SHAPE=round"], "Entrypoint": ["sh", "/start"], "Cmd": ["usual"],
               "WorkingDir": "/work", "Volumes": {"/volume": {}}},
}).encode()

os.makedirs("layout/blobs/sha256")
manifest = {"config": blob(config), "layers": [blob(gzip.compress(layer, 1, mtime=0)) for layer in layers]}
json.dump({"manifests": [blob(json.dumps(manifest).encode())]}, open("layout/index.json", "w"))
listing = json.dumps([{"Config": "config.json", "Layers": ["0.tar", "1.tar"]}]).encode()
open("image.tar", "wb").write(tar({"manifest.json": listing, "config.json": config, "0.tar": layers[0], "1.tar": layers[1]}))
print(digest(config), manifest["layers"][1]["digest"].replace(":", "/"))
